"""What several pages share, and the report in each format."""
