// An option that names a file of secrets is easily given the file's content instead, which no error may then quote.
import { readFile } from 'node:fs/promises'
import { OptionError } from './errors.ts'
import type { Check } from './options.ts'

/** Matches PEM, JSON, YAML and base64. The shortest private key has 64 characters in base64. */
const LOOKS_LIKE_CONTENT = /-----|[\n{]|: |[A-Za-z\d+/]{64}/

/** Validates the path of a file of secrets. */
export const secretPath: Check<string> = (value, option) => {
  if (typeof value === 'string' && value !== '') return value
  throw new OptionError(option, undefined, '', `${option}: expected a path (the value is not shown)`)
}

/** Whether an error may quote a path that could not be read. */
export function isPrintablePath(path: string): boolean {
  return !LOOKS_LIKE_CONTENT.test(path)
}

/** Returns an error of the file system, or a substitute with the same code if its path may be a secret. */
export function redactFileError(error: unknown, path: string): unknown {
  if (isPrintablePath(path)) return error
  const { code = 'ENOENT' } = error as NodeJS.ErrnoException
  const text = `${code}: expected a path, but got what looks like a file's content (the value is not shown)`
  return Object.assign(new Error(text), { code })
}

/** Like `readFile`, with {@link redactFileError}. */
export function readSecretFile(path: string): Promise<Buffer> {
  return readFile(path).catch((error: unknown) => Promise.reject(redactFileError(error, path)))
}
