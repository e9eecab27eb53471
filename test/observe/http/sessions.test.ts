/** @module-tag slow */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { describe, expect, it } from 'vitest'
import { FakeNode, TOKEN } from './support.ts'

const HOUR_MS = 3_600_000

let now = Date.UTC(2030, 0)
const mount = (name: string, token: string) =>
  Object.assign(new FakeNode(), { name }).mount({ token, processMetrics: false }, { wallClock: () => now })

// The tests share these, because each dashboard derives its key once.
const [first, second] = [mount('a@127.0.0.1', TOKEN), mount('b@127.0.0.1', TOKEN)]

async function logIn(headers = {}, dashboard = first, token = TOKEN): Promise<string> {
  const request = new Request('http://localhost/login', {
    method: 'POST',
    body: new URLSearchParams({ token }),
    headers,
  })
  return (await dashboard.fetch(request)).headers.get('set-cookie') ?? ''
}

async function visit(path: string, setCookies: readonly string[], dashboard = second) {
  const cookie = setCookies.map((it) => it.split(';')[0]).join('; ')
  const { headers, status } = await dashboard.fetch(new Request(`http://localhost${path}`, { headers: { cookie } }))
  return { status, renewed: headers.get('set-cookie') ?? '' }
}

describe('a dashboard session', () => {
  it('is accepted by another process with the same token', async () => {
    expect((await visit('/', [await logIn()])).status).toBe(200)
  })

  it("is rejected under another token, and does not replace that token's cookie", async () => {
    await using changed = mount('a@127.0.0.1', `${TOKEN}2`)
    const [name, value] = (await logIn()).split('=')
    const [otherName] = (await logIn({}, changed, `${TOKEN}2`)).split('=')

    expect(otherName).not.toBe(name)
    expect((await visit('/', [`${name}=${value}`, `${otherName}=${value}`], changed)).status).toBe(401)
  })

  it.each(['/session', '/api/nodes'])('expires 12 hours after its last request for %s', async (path) => {
    const cookie = await logIn()
    now += 11 * HOUR_MS
    const { renewed } = await visit(path, [cookie])
    expect(renewed).not.toBe('')

    now += 11 * HOUR_MS
    expect(await visit(path, [cookie])).toEqual({ status: 401, renewed: '' })
    expect((await visit(path, [cookie, renewed], first)).status).toBe(200)

    now += HOUR_MS
    expect((await visit(path, [renewed])).status).toBe(401)
  })

  it.each(['/', '/assets/index-abc123.js'])('is not sent with %s, which a cache may store', async (path) => {
    expect(await visit(path, [await logIn()])).toEqual({ status: 200, renewed: '' })
  })

  it('is rejected if it is truncated, or if any character is changed', async () => {
    const [cookie = ''] = (await logIn()).split(';')
    for (let at = 0; at < cookie.length; at++) {
      const changed = cookie.slice(0, at) + (cookie[at] === 'z' ? 'y' : 'z') + cookie.slice(at + 1)
      expect((await visit('/api/nodes', [cookie.slice(0, at), changed])).status).toBe(401)
    }
  })

  it('has another name over HTTPS, because an HTTP page cannot overwrite a Secure cookie', async () => {
    const cookies = [await logIn(), await logIn({ origin: 'https://localhost' })]
    expect(new Set(cookies.map((it) => it.split('=')[0])).size).toBe(2)
  })

  it("is renewed without dropping the application's cookies", async () => {
    await using server = createServer((request, response) =>
      first.handler(request, response.setHeader('set-cookie', 'own=1')),
    )
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const [cookie = ''] = (await logIn()).split(';')
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/session`
    const { headers } = await fetch(url, { headers: { cookie, connection: 'close' } })
    expect(headers.getSetCookie()).toEqual([expect.stringMatching(/^tsunagi_/), 'own=1'])
  })

  it('cannot be used to guess the token, and outlasts such guesses', async () => {
    await using target = mount('c@127.0.0.1', TOKEN)
    const [, value] = (await logIn()).split(/[=;]/)
    const guesses = Array.from({ length: 20 }, (_, i) => `tsunagi_${String(i).padStart(12, '0')}=${value}`)
    const [own, known, unknown] = [await logIn({}, target), await logIn(), await logIn({}, second)]
    const statusOf = async (...cookies: string[]) => (await visit('/session', cookies, target)).status

    // The random cookies of 0.8.0 do not count, and another dashboard on the same host counts only once.
    await statusOf(...guesses.map((it) => it.replace(/=.*/, `=${'q'.repeat(43)}`)))
    for (let i = 0; i < 20; i++) await statusOf(...guesses.slice(0, 1))
    expect(await statusOf(known)).toBe(200)

    expect(await statusOf(...guesses, unknown)).toBe(401)
    expect([await statusOf(own), await statusOf(known), await statusOf(unknown)]).toEqual([200, 200, 401])
  })

  it.each([
    [{}, false],
    [{ 'x-forwarded-proto': 'https, http' }, true],
    [{ 'x-forwarded-proto': 'http, https' }, false],
    [{ forwarded: 'for=127.0.0.1;proto="https", proto=http' }, true],
    [{ forwarded: 'proto=http, proto=https' }, false],
    [{ origin: 'https://localhost' }, true],
    [{ origin: 'http://localhost', 'x-forwarded-proto': 'https' }, false],
  ])('that started with the headers %j is Secure, also after a renewal: %s', async (headers, isSecure) => {
    const cookie = await logIn(headers)
    const { renewed } = await visit('/session', [cookie])
    expect([cookie, renewed].map((it) => it.endsWith('; Secure'))).toEqual([isSecure, isSecure])
  })
})
