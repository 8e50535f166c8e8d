"""What the consumer, the admin client and the commands all ask about offsets: lookups, commits, counts and lag."""
