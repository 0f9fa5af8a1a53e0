"""The parts of messages: lists, sizes and durations, suggested commands, and spelling hints."""
