"""Recipes: how client libraries and products lay out their locks as etcd keys."""
