// The class of a replayed error. A record has only the names of its classes, and nothing is ever looked up or
// loaded by such a name. Instead, the error adopts a class when the handler tests for it with instanceof.

const builtIn = [TypeError, RangeError, SyntaxError, ReferenceError, EvalError, URIError, AggregateError];

/** unresolved has the classes of each replayed error, and how many of them it has adopted. */
const unresolved = new WeakMap<object, { classes: string[]; adopted: number }>();
let isInstalled = false;

/** classesOf returns the names of an error's classes, starting with Error. */
export function classesOf(error: object): string[] {
  return unresolved.get(error)?.classes ?? chain(Object.getPrototypeOf(error));
}

function chain(prototype: unknown): string[] {
  const base: unknown = prototype && Object.getPrototypeOf(prototype);
  // Bundlers put an underscore before the name of a class that refers to itself.
  return base ? [...chain(base), String((prototype as object).constructor?.name).replace(/^_/, "")] : [];
}

/** newError returns an error that is an instance of these classes. */
export function newError(classes: string[], name: string): Error {
  if (classes.includes("DOMException")) return new DOMException("", name);
  const base = builtIn.find((one) => one.name === classes[1]),
    error = Object.setPrototypeOf(new Error(), (base ?? Error).prototype) as Error,
    adopted = base ? 2 : 1;
  if (classes.length <= adopted) return error;
  install();
  unresolved.set(error, { classes, adopted });
  const value = Object.defineProperty(function () {}, "name", { value: classes.at(-1) });
  return Object.defineProperty(error, "constructor", { value, configurable: true, writable: true });
}

/** install extends instanceof for all subclasses of Error. The result changes only for replayed errors. */
function install(): void {
  if (isInstalled) return;
  isInstalled = true;
  const previous = Error[Symbol.hasInstance];
  Reflect.defineProperty(Error, Symbol.hasInstance, {
    configurable: true,
    writable: true,
    value(this: ErrorConstructor, value: unknown): boolean {
      return previous.call(this, value) || adopt(value as object, this.prototype);
    },
  });
}

function adopt(error: object, prototype: object): boolean {
  const saved = unresolved.get(error);
  if (!saved) return false;
  // The base classes count too, because many libraries have an APIError.
  const names = chain(prototype);
  if (!names.length || names.some((name, i) => name !== saved.classes[i])) return false;
  if (names.length > saved.adopted) Reflect.setPrototypeOf(error, prototype);
  if (names.length === saved.classes.length) Reflect.deleteProperty(error, "constructor");
  saved.adopted = Math.max(saved.adopted, names.length);
  return true;
}
