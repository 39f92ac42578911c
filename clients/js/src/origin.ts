const COMMENTS = /\/\*.*?\*\/|\/\/[^\n]*/gs;
// The source text from the second parameter on. No "=" precedes it, because the first parameter has no default.
const SECOND_PARAMETER = /^[^(]*\((?:\s*\{[^}]*\})?[^,=)]*,\s*(.*)/s;
const REST_OR_DESTRUCTURED = /^(\.\.\.|\{)/;
const EMPTY_DEFAULT = /^[\w$]+\s*=\s*(\{\s*\}|null\b|undefined\b|void 0)/;

/**
 * Return true if `onError` should get an error's origin as its second argument.
 *
 * Release 0.10.0 passed none, so `(error, isFatal = false)` relies on its default. Release 0.11.0 passed it, so
 * `(error, origin = {})` relies on getting it. Both have the length 1, and only their source text differs.
 */
export function takesOrigin(onError: (error: unknown) => unknown): boolean {
  if (onError.length !== 1) return true;
  const source = String(onError).replace(COMMENTS, "");
  const second = SECOND_PARAMETER.exec(source)?.[1] ?? "";
  return REST_OR_DESTRUCTURED.test(second) || EMPTY_DEFAULT.test(second);
}
