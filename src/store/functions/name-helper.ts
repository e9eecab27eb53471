import type { Session } from 'node:inspector'

/**
 * Matches the helper that esbuild and other bundlers use to preserve function names. Minification gives it a different
 * name in each bundle: `(t, n) => d(t, "name", { value: n, configurable: !0 })`.
 */
const HELPER =
  /^\(([\w$]+), ?([\w$]+)\) ?=> ?[\w$]+\(\1, ?"name", ?\{ ?(?:value: ?\2|value), ?configurable: ?(?:true|!0) ?\}\)$/

const SHARED = Symbol.for('tsunagi.function')

interface Property {
  readonly name: string
  readonly value?: { readonly objectId?: string; readonly description?: string }
}

/**
 * Whether a variable that a function captures is a bundler's name helper. Only the V8 inspector can read captured
 * variables, so this returns false if the inspector is unavailable.
 */
export function isNameHelper(fn: (...args: never[]) => unknown, variable: string): boolean {
  const shared = globalThis as { [SHARED]?: unknown }
  let session: Session | undefined
  try {
    session = new (process.getBuiltinModule('node:inspector').Session)()
    session.connect()
    shared[SHARED] = fn
    const { result } = ask<{ result: { objectId: string } }>(session, 'Runtime.evaluate', {
      expression: `globalThis[Symbol.for('${SHARED.description}')]`,
    })

    const { internalProperties = [] } = propertiesOf(session, result.objectId)
    const scopes = internalProperties.find(({ name }) => name === '[[Scopes]]')?.value
    for (const { value: scope } of propertiesOf(session, scopes?.objectId).result) {
      const found = propertiesOf(session, scope?.objectId).result.find(({ name }) => name === variable)
      // The innermost scope shadows the outer scopes.
      if (found !== undefined) return HELPER.test(found.value?.description ?? '')
    }
    return false
  } catch {
    return false
  } finally {
    delete shared[SHARED]
    session?.disconnect()
  }
}

function propertiesOf(session: Session, objectId: string | undefined) {
  const options = { objectId, ownProperties: true }
  return ask<{ result: Property[]; internalProperties?: Property[] }>(session, 'Runtime.getProperties', options)
}

/** Calls an inspector method. A same-thread session responds synchronously. */
function ask<T>(session: Session, method: string, options: object): T {
  let answer: T | undefined
  session.post(method, options, (error, result) => {
    if (error !== null) throw error
    answer = result as T
  })
  return answer as T
}
