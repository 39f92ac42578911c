const COMMENTS_AND_SPACES = /\/\*.*?\*\/|\/\/[^\n]*\n|\s/gs;

// All further patterns apply to a function's source text without comments and spaces.

// Below ES2017, TypeScript moves an async function's parameters: `(e, ...r) => __awaiter(this, [e, ...r], void 0, function`
const ASYNC_WRAPPER = /^[^(]*\(([\w$]+).*?\[\1(?:,\.\.\.|\],)[^;{]*?,void0,(?=\(?function)\(?/;
// The text from the second parameter on. No "=" precedes it, because the first parameter has no default.
const SECOND_PARAMETER = /^[^(]*\((?:\{[^}]*\})?[^,=)]*,(.*)/;
// `origin = DEFAULT`
const DECLARED_DEFAULT = /^[\w$]+=(?<value>.*)/;
// TypeScript for ES5: `origin) { if (origin === void 0) { origin = DEFAULT`, or its minified form
const ASSIGNED_DEFAULT = /^([\w$]+)[^)]*\)\{(?:var[\w$]+=this;)?(?:if\(|return)?(?:\1===void0\)\{|void0===\1&&\()\1=(?<value>.*)/;
// Babel and SWC: `arguments.length > 1 && arguments[1] !== undefined ? arguments[1] : DEFAULT`. A minifier omits a boolean.
const ARGUMENTS_DEFAULT = /arguments\.length>1&&.*?(?:\?|&&|\|\|)arguments\[1\]:?(?<value>.*)/;
const READS_ARGUMENTS = /arguments\[|\.\.\.arguments/;
const EMPTY_OR_ORIGIN = /^(\{\}|null\b|undefined\b|void0|\{(realm|procedure|caller|topic|publisher)\b)/;

/**
 * Return true if `onError` should get an error's origin as its second argument.
 *
 * Release 0.10.0 passed none, so `(error, isFatal = false)` relies on its default. Release 0.11.0 passed it, so
 * `(error, origin = {})` relies on getting it. Only their source text differs. If `bind` hides that, the default stays.
 */
export function takesOrigin(onError: (error: unknown) => unknown): boolean {
  const source = String(onError).replace(COMMENTS_AND_SPACES, "").replace(ASYNC_WRAPPER, "");
  const second = SECOND_PARAMETER.exec(source)?.[1];
  if (second) return allowsOrigin(DECLARED_DEFAULT.exec(second) ?? ASSIGNED_DEFAULT.exec(second));
  if (READS_ARGUMENTS.test(source)) return allowsOrigin(ARGUMENTS_DEFAULT.exec(source));
  return onError.length !== 1;
}

/** Return true if a pattern has found no default, or one that can stand for a missing origin. */
function allowsOrigin(found: RegExpExecArray | null): boolean {
  return !found || EMPTY_OR_ORIGIN.test(found.groups!.value!);
}
