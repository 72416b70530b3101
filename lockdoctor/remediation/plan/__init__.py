"""Planning a remediation: select targets, run the safety checks, and explain each refusal."""
