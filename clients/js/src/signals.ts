type Process = Partial<Record<"on" | "off", (signal: string, listener: (signal: string) => void) => void>>;

const SIGNALS = ["SIGINT", "SIGTERM", "SIGBREAK"]; // Node.js accepts all three on every system

/** Call the listener at each signal that asks the program to stop. Return a function that removes the listener. */
export function onStopSignal(listener: () => unknown): () => void {
  const { process } = globalThis as { process?: Process }; // a page has none, or a bundler's partial one
  const notify = (signal: string) => {
    if (signal === "SIGINT") process?.off?.(signal, notify); // a second Ctrl-C ends the program
    listener();
  };
  for (const signal of SIGNALS) process?.on?.(signal, notify);
  return () => SIGNALS.forEach((signal) => process?.off?.(signal, notify));
}
