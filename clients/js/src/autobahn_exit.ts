// Actions for the end of a Node.js program. They share one listener, because Node.js warns of more than ten.

const actions = new Set<() => void>();
const nodeProcess = () => (globalThis as any).process;

function runActions(): void {
  for (const action of actions) action();
  actions.clear();
}

/** Run `action` once if the program exits. This does nothing in a browser. */
export function runAtExit(action: () => void): void {
  if (!actions.size) nodeProcess()?.once?.("exit", runActions);
  actions.add(action);
}

export function cancelAtExit(action: () => void): void {
  actions.delete(action);
  if (!actions.size) nodeProcess()?.off?.("exit", runActions);
}
