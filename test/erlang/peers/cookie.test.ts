import { chmodSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { findCookie, randomCookie } from '../../../src/erlang/peers/access.ts'

let home: string

beforeEach(() => {
  home = mkdtempSync(join(tmpdir(), 'tsunagi-cookie-'))
  vi.stubEnv('HOME', home)
  // An application without a home directory may have left a cookie in the default temp directory.
  setTempDirectory(join(home, 'tmp'))
  vi.stubEnv('XDG_CONFIG_HOME', '')
  vi.stubEnv('TSUNAGI_COOKIE', '')
})

afterEach(() => {
  vi.unstubAllEnvs()
  rmSync(home, { recursive: true })
})

function setTempDirectory(path: string): void {
  for (const name of ['TMPDIR', 'TEMP']) vi.stubEnv(name, path)
}

function write(text: string | Buffer, mode = 0o400, ...folders: string[]): void {
  const folder = join(home, ...folders)
  mkdirSync(folder, { recursive: true })
  const path = join(folder, '.erlang.cookie')
  writeFileSync(path, text)
  chmodSync(path, mode)
}

describe("a node's cookie", () => {
  it('is the option, if it is set', async () => {
    vi.stubEnv('TSUNAGI_COOKIE', 'of_environment')
    write('of_file')
    expect(await findCookie('of_option')).toEqual({ value: 'of_option', source: 'option' })
  })

  it('is TSUNAGI_COOKIE, if there is no option', async () => {
    vi.stubEnv('TSUNAGI_COOKIE', 'of_environment')
    write('of_file')
    expect(await findCookie(undefined)).toEqual({ value: 'of_environment', source: 'environment' })
  })

  it.each([
    ['of_file', 'of_file'],
    ['of_file\n', 'of_file'],
    ['of_file\r\n', 'of_file'],
    ['of_file\n  \n', 'of_file'],
    ['  of file \n', '  of file '],
  ])('is parsed from ~/.erlang.cookie as OTP does it, including spaces: %j', async (text, value) => {
    write(text)
    expect(await findCookie(undefined)).toEqual({ value, source: 'file', origin: join(home, '.erlang.cookie') })
  })

  it('is read from the XDG directory when the home directory has none', async () => {
    write('of_config', 0o400, '.config', 'erlang')
    expect((await findCookie(undefined)).value).toBe('of_config')
    vi.stubEnv('XDG_CONFIG_HOME', join(home, 'elsewhere'))
    expect((await findCookie(undefined)).source).toBe('random')
    write('of_xdg', 0o600, 'elsewhere', 'erlang')
    expect((await findCookie(undefined)).value).toBe('of_xdg')
    write('of_home')
    expect((await findCookie(undefined)).value).toBe('of_home')
  })

  it('stays the same after the system deletes the cookie file in the temp directory', async () => {
    setTempDirectory(home)
    const file = join(home, `.erlang.cookie-${process.getuid?.() ?? process.env.USERNAME}`)
    writeFileSync(file, 'of_tmp', { mode: 0o400 })
    expect(await findCookie(undefined, true)).toMatchObject({ value: 'of_tmp', source: 'file' })
    rmSync(file)
    expect(await findCookie(undefined, true)).toMatchObject({ value: 'of_tmp', source: 'file' })
  })

  it('is random without any other source, and different each time', async () => {
    const { value, source } = await findCookie(undefined)
    expect(source).toBe('random')
    expect(value).toMatch(/^c_[\w-]{52}$/)
    expect(randomCookie()).not.toBe(value)
  })

  it('falls back to the temp directory, unless another user wrote the file', async () => {
    setTempDirectory(home)
    const file = join(home, `.erlang.cookie-${process.getuid?.() ?? process.env.USERNAME}`)
    writeFileSync(file, 'of_tmp', { mode: 0o400 })
    expect((await findCookie(undefined)).value).toBe('of_tmp')
  })

  it.skipIf(process.platform === 'win32')('must not be readable by other users, as in Erlang', async () => {
    for (const mode of [0o440, 0o404, 0o644, 0o410]) {
      write('5318008', mode)
      await expect(findCookie(undefined)).rejects.toMatchObject({ code: 'ERR_COOKIE_FILE', message: /chmod 400/ })
      rmSync(join(home, '.erlang.cookie'))
    }
  })

  it.each<string | Buffer>([
    '',
    '\n',
    '   ',
    '5318008\u0001',
    '5318008\t\n',
    '5318008\nmore',
    Buffer.from('5318008\xf6', 'latin1'),
    '\ufeff5318008',
  ])("is rejected if the file's content is invalid, and is never shown: %j", async (text) => {
    write(text)
    const error = await findCookie(undefined).catch((it: unknown) => it)
    expect(error).toMatchObject({
      code: 'ERR_COOKIE_FILE',
      message: expect.stringContaining(join(home, '.erlang.cookie')),
    })
    expect(inspect(error)).not.toContain('5318008')
  })

  it('is rejected if the path is a directory', async () => {
    mkdirSync(join(home, '.erlang.cookie'))
    await expect(findCookie(undefined)).rejects.toMatchObject({ code: 'ERR_COOKIE_FILE', cause: { code: 'EISDIR' } })
  })

  it('is rejected if TSUNAGI_COOKIE is invalid, and is never shown', async () => {
    vi.stubEnv('TSUNAGI_COOKIE', '5318008\t')
    const error = await findCookie(undefined).catch((it: unknown) => it)
    expect(error).toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'TSUNAGI_COOKIE' })
    expect(inspect(error)).not.toContain('5318008')
  })
})
