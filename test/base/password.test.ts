import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { describe, expect, it, onTestFinished } from 'vitest'
import { systemClock } from '../../src/base/clock.ts'
import { type PasswordFunction, passwordFromFile, passwordFunction, readPassword } from '../../src/base/password.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

const SECRET = 's3cr3t'
const read = (password: PasswordFunction): Promise<string> => readPassword(password, { clock: systemClock })
const hang = (): Promise<string> => new Promise(() => {})

/** Returns the message of the rejection, which must have nothing else. */
async function failure(reading: Promise<unknown>): Promise<string> {
  const error = (await reading.catch((reason: unknown) => reason)) as Error
  expect(Object.getOwnPropertyNames(error).sort()).toEqual(['message', 'stack'])
  expect(inspect(error)).not.toContain(SECRET)
  return error.message
}

describe('a password function', () => {
  it('may be synchronous or asynchronous', async () => {
    expect([await read(() => SECRET), await read(async () => SECRET)]).toEqual([SECRET, SECRET])
  })

  it.each([
    [new SyntaxError(`cannot parse ${SECRET}`), 'SyntaxError'],
    [Object.assign(new Error(SECRET, { cause: SECRET }), { code: 'ECONNREFUSED' }), 'Error ECONNREFUSED'],
    [{ name: SECRET, code: SECRET }, 'an error'],
    [SECRET, 'an error'],
    [null, 'an error'],
  ])('is not quoted when it throws (%#)', async (thrown, kind) => {
    expect(await failure(read(() => Promise.reject(thrown)))).toContain(`the password function threw ${kind} (`)
  })

  it.each([
    [undefined, 'undefined'],
    [null, 'null'],
    ['', 'an empty string'],
    [{ token: SECRET }, 'object'],
  ])('must return a password, not %j', async (value, got) => {
    expect(await failure(read(() => value as string))).toContain(`but returned ${got}`)
  })

  it('has 4 seconds', async () => {
    const clock = new FakeClock()
    const failing = failure(readPassword(hang, { clock }))
    clock.advance(4000)
    expect(await failing).toBe('the password function did not return within 4000 ms')
  })

  it('is abandoned when the signal aborts', async () => {
    const closer = new AbortController()
    const reading = readPassword(hang, { clock: new FakeClock(), signal: closer.signal })
    closer.abort(new Error('closed'))
    await expect(reading).rejects.toThrow('closed')
  })

  it('cannot be a string, which the error does not show', async () => {
    const error = await (async () => passwordFunction(SECRET, 'password'))().catch((reason: unknown) => reason)
    expect(error).toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'password' })
    expect(inspect(error)).not.toContain(SECRET)
  })
})

describe('a password file', () => {
  async function readSaved(content: string | Buffer): Promise<string> {
    const directory = await mkdtemp(join(tmpdir(), 'tsunagi-password-'))
    onTestFinished(() => rm(directory, { recursive: true }))
    await writeFile(join(directory, 'password'), content)
    return read(passwordFromFile(join(directory, 'password'), '?password_file='))
  }

  it.each([
    ['no line break', ' pä ss '],
    ['a line break', ' pä ss \n'],
    ['CRLF and an empty line', ' pä ss \r\n\r\n'],
    ['a byte order mark', '\ufeff pä ss \n'],
  ])('may be saved with %s', async (_, content) => {
    expect(await readSaved(content)).toBe(' pä ss ')
  })

  it.each([
    ['is empty', '\n'],
    ['has several lines', `user\n${SECRET}\n`],
    ['cannot be read: it is not encoded as UTF-8', Buffer.from(`${SECRET}ä`, 'latin1')],
    ['cannot be read: it is not encoded as UTF-8', Buffer.from(SECRET, 'utf16le')],
  ])('is rejected if it %s', async (reason, content) => {
    expect(await failure(readSaved(content))).toContain(`the file in ?password_file= ${reason}`)
  })

  it('is not named if it is missing, because the path may be the password', async () => {
    const reading = read(passwordFromFile(SECRET, '?password_file='))
    expect(await failure(reading)).toBe('the file in ?password_file= cannot be read: ENOENT')
  })
})
