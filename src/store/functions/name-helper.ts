import type { Session } from 'node:inspector'

/**
 * Matches the helper that esbuild and other bundlers use to preserve function names. Minification gives it a different
 * name in each bundle: `(t, n) => d(t, "name", { value: n, configurable: !0 })`.
 */
const NAME_HELPER_PATTERN =
  /^\(([\w$]+), ?([\w$]+)\) ?=> ?[\w$]+\(\1, ?"name", ?\{ ?(?:value: ?\2|value), ?configurable: ?(?:true|!0) ?\}\)$/

const INSPECTED_FUNCTION = Symbol.for('tsunagi.function')

interface Property {
  readonly name: string
  readonly value?: { readonly objectId?: string; readonly description?: string }
}

/**
 * Whether a variable that a function captures is a bundler's name helper. Only the V8 inspector can read captured
 * variables, so this returns false if the inspector is unavailable.
 */
export function isNameHelper(fn: (...args: never[]) => unknown, variable: string): boolean {
  const shared = globalThis as { [INSPECTED_FUNCTION]?: unknown }
  let session: Session | undefined
  try {
    session = new (process.getBuiltinModule('node:inspector').Session)()
    session.connect()
    shared[INSPECTED_FUNCTION] = fn
    const { result } = postSync<{ result: { objectId: string } }>(session, 'Runtime.evaluate', {
      expression: `globalThis[Symbol.for('${INSPECTED_FUNCTION.description}')]`,
    })

    const { internalProperties = [] } = getProperties(session, result.objectId)
    const scopes = internalProperties.find(({ name }) => name === '[[Scopes]]')?.value
    for (const { value: scope } of getProperties(session, scopes?.objectId).result) {
      const found = getProperties(session, scope?.objectId).result.find(({ name }) => name === variable)
      // The innermost scope shadows the outer scopes.
      if (found !== undefined) return NAME_HELPER_PATTERN.test(found.value?.description ?? '')
    }
    return false
  } catch {
    return false
  } finally {
    delete shared[INSPECTED_FUNCTION]
    session?.disconnect()
  }
}

function getProperties(session: Session, objectId: string | undefined) {
  const options = { objectId, ownProperties: true }
  return postSync<{ result: Property[]; internalProperties?: Property[] }>(session, 'Runtime.getProperties', options)
}

/** Calls an inspector method. A same-thread session responds synchronously. */
function postSync<T>(session: Session, method: string, options: object): T {
  let response: T | undefined
  session.post(method, options, (error, result) => {
    if (error !== null) throw error
    response = result as T
  })
  return response as T
}
