"""Plan a remediation: select targets, apply the write policy, and explain each refusal."""
