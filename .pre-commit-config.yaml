# Optional: `pip install pre-commit && pre-commit install`.
# The hook is CI's own stage `lint`, so the two cannot disagree. It changes no files.
repos:
  - repo: local
    hooks:
      - id: lint
        name: make lint
        entry: make lint
        language: system
        files: (\.py|^pyproject\.toml)$
        pass_filenames: false
