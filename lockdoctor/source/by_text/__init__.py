"""Finds places by searching the text of any file, without a parser."""
