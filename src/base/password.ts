// Passwords that change while a node runs. No error from this file quotes one, or has a `code` or a `cause`: the
// database engines treat an error without a code as a failed connection, which they retry.
import { readFile } from 'node:fs/promises'
import { withoutContext } from './async-context.ts'
import type { Clock } from './clock.ts'
import { errorMessage, OptionError } from './errors.ts'
import type { Check } from './options.ts'
import { decodeFile } from './text-file.ts'
import { withTimeout } from './wait.ts'

/** Returns the current password or token. It is called for each new connection. */
export type PasswordFunction = () => string | Promise<string>

/** Follows a server's reason for refusing a login. */
export const REFUSED_LOGIN_ADVICE = 'If the password rotates or expires, see docs/operate/passwords.md'

/** Shorter than the timeouts of a topology and an engine, so that the error names the function and not the server. */
const PASSWORD_TIMEOUT_MS = 4000

/** No password could be obtained. The message was written here, and is therefore safe to show. */
export class PasswordError extends Error {}

/** Validates a `password` option. The error never contains the value, which is probably a password. */
export const passwordFunction: Check<PasswordFunction> = (value, option) => {
  if (typeof value === 'function') return value as PasswordFunction
  const expected = 'a function that returns the password (the value is not shown). A fixed password belongs in the URL'
  throw new OptionError(option, undefined, '', `${option}: expected ${expected}`)
}

/**
 * Calls a password function, with a time limit.
 *
 * @throws Error if the function throws, hangs or returns no password; the signal's reason
 */
export function readPassword(
  password: PasswordFunction,
  { clock, signal }: { readonly clock: Clock; readonly signal?: AbortSignal | undefined },
): Promise<string> {
  const call = async (): Promise<string> => {
    let value: unknown
    try {
      value = await withoutContext(password)
    } catch (error) {
      throw error instanceof PasswordError ? error : thrownByFunction(error)
    }
    if (typeof value === 'string' && value !== '') return value
    const got = value === '' ? 'an empty string' : value === null ? 'null' : typeof value
    throw new PasswordError(`the password function must return a password, but returned ${got}`)
  }
  const onTimeout = () => new PasswordError(`the password function did not return within ${PASSWORD_TIMEOUT_MS} ms`)
  return withTimeout({ clock, signal, timeout: PASSWORD_TIMEOUT_MS }, onTimeout, call)
}

/**
 * Replaces a password function's error, keeping only a conventional name and code. The message can quote a secret, as
 * that of `JSON.parse` does.
 */
export function thrownByFunction(error: unknown): Error {
  const { name, code } = (error ?? {}) as Partial<NodeJS.ErrnoException>
  const kind = typeof name === 'string' && /^[A-Za-z]*(Error|Exception)$/.test(name) ? name : 'an error'
  const detail = typeof code === 'string' && /^E[A-Z_]+$/.test(code) ? ` ${code}` : ''
  return new PasswordError(
    `the password function threw ${kind}${detail} (its message may hold a secret and is not shown)`,
  )
}

/**
 * Returns a function that reads a file holding only a password, such as a mounted secret. A byte order mark and
 * trailing line breaks are not part of the password, but spaces are.
 *
 * @param setting names the file in errors. They omit the path, in case the password itself was given in its place
 */
export function passwordFromFile(path: string, setting: string): PasswordFunction {
  const unusable = (reason: string): Error => new PasswordError(`the file in ${setting} ${reason}`)
  return async () => {
    const bytes = await readFile(path).catch(({ code }: NodeJS.ErrnoException) => {
      throw unusable(`cannot be read: ${code}`)
    })
    let password: string
    try {
      password = decodeFile(bytes).replace(/[\r\n]+$/, '')
    } catch (error) {
      throw unusable(`cannot be read: ${errorMessage(error)}`)
    }
    if (password === '') throw unusable('is empty')
    if (/[\r\n]/.test(password)) throw unusable('has several lines, but must hold only the password')
    return password
  }
}
