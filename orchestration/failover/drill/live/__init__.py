"""What runs during a drill: its clients, the user's application, the trigger and the cleanup."""
