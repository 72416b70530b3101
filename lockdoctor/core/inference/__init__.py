"""What lease samples and watch events prove: renewals, leadership, hold ages, queue activity."""
