name: lockdoctor lint
description: Find the code that leaks sessions and locks of etcd, and annotate it.
inputs:
  paths:
    description: Files and folders, separated by spaces.
    default: .
  options:
    description: Options of `lockdoctor lint`, such as --baseline lint.sarif.
    default: ""
runs:
  using: composite
  steps:
    - id: python
      uses: actions/setup-python@v6
      with:
        python-version: "3.15"
        update-environment: false # the job's later steps keep their own Python
    - name: Install lockdoctor
      shell: bash
      env:
        PYTHON: ${{ steps.python.outputs.python-path }}
      run: |
        "$PYTHON" -m venv "$RUNNER_TEMP/lockdoctor"
        "$RUNNER_TEMP/lockdoctor/bin/pip" install --quiet "$GITHUB_ACTION_PATH/../../..[lint]"
    - name: Lint
      shell: bash
      env:
        OPTIONS: ${{ inputs.options }}
        PATHS: ${{ inputs.paths }}
      run: |
        # words without quotes: each is an option or a path
        "$RUNNER_TEMP/lockdoctor/bin/lockdoctor" lint -o github $OPTIONS -- $PATHS
