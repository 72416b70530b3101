"""The commands that describe lockdoctor: `help`, `explain`, `man`, `schema` and `version`."""
