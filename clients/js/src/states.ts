// The states of a session. It has one of each kind, because it can drain or leave in the middle of a move.

/** A step in a session's life. A session may skip steps, but never returns to an earlier one. */
export enum Phase {
  Joining, // until WELCOME
  Joined,
  Draining, // it finishes its calls, and starts no move
  Leaving, // it takes no further messages to send, and GOODBYE follows the earlier ones
  Ended,
}

/** A step in a session's move. A failed move returns from Moving to Settled. */
export enum Place {
  Settled, // it has one connection
  Moving, // its messages wait until one of the two nodes has the session
  Moved, // its running calls still use the old connection
}
