"""Convert the rows of each table to and from the pieces of a snapshot."""
