/** @module-tag slow */
import { once } from 'node:events'
import type { RequestListener } from 'node:http'
import { connect } from 'node:net'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { attachDashboard, listen } from '../../../src/observe/http/dashboard.ts'
import { type MountOptions, resolveMountOptions } from '../../../src/observe/http/dashboard-options.ts'
import { EventReader, FakeNode, parse, readAll, sendRawRequest, serve, TOKEN } from './support.ts'

const bearer = `Authorization: Bearer ${TOKEN}`

describe('the dashboard server', () => {
  it('serves page, sections and health over loopback without a token', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open()
    const { port } = dashboard.address
    expect(dashboard.url).toBe(`http://127.0.0.1:${port}/`)
    const page = await sendRawRequest(port, 'GET / HTTP/1.1')
    expect([page.status, page.headers.get('content-type')]).toEqual([200, 'text/html; charset=utf-8'])
    const nodes = await sendRawRequest(port, 'GET /api/nodes HTTP/1.1')
    expect([nodes.status, nodes.headers.get('content-type')]).toEqual([200, 'application/json'])
    expect(JSON.parse(nodes.body)).toEqual({ nodes: [], total: 0 })
    expect((await sendRawRequest(port, 'GET /alive HTTP/1.1')).status).toBe(200)
  })

  it('sends security headers with every response, including errors', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ token: TOKEN })
    const { port } = dashboard.address
    const requests = ['GET / HTTP/1.1', 'GET /api/nodes HTTP/1.1', 'GET /alive HTTP/1.1', 'GET /%2e HTTP/1.1']
    for (const request of [...requests, `GET /\n${bearer}`, 'PUT / HTTP/1.1']) {
      const { headers } = await sendRawRequest(port, request.replace(/^(GET \/)\n/, '$1 HTTP/1.1\n'))
      expect(headers.get('content-security-policy'), request).toMatch(/default-src 'none'.*frame-ancestors 'none'/)
      expect(headers.get('content-security-policy'), request).not.toContain('unsafe')
      expect(headers.get('x-content-type-options'), request).toBe('nosniff')
      expect(headers.get('referrer-policy'), request).toMatch(/^(no-referrer|same-origin)$/)
      expect(headers.has('access-control-allow-origin'), request).toBe(false)
    }
  })

  it('rejects manipulated paths', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open()
    const tricks = [
      '/../package.json',
      '/assets/../index.html',
      '/assets/..%2findex.html',
      '/%2e%2e/package.json',
      '/assets/%252e%252e/x',
      '/..\\package.json',
      '/assets%5c..%5cx',
      '/index.html%00.js',
      '/./index.html',
      '//index.html',
      '/api//nodes',
      '/api/.hidden',
      '/api/nodes;x=1',
      `http://127.0.0.1:${dashboard.address.port}/`,
      'file:///etc/passwd',
      `/${'a'.repeat(2000)}`,
    ]
    for (const trick of tricks) {
      const { status } = await sendRawRequest(dashboard.address.port, `GET ${trick} HTTP/1.1`)
      expect(status, trick).toBe(400)
    }
    // Node.js itself rejects malformed requests.
    for (const raw of ['/\u0000', '/a b', '/\u00e9']) {
      const { status } = await sendRawRequest(dashboard.address.port, `GET ${raw} HTTP/1.1`)
      expect(status, JSON.stringify(raw)).toBe(400)
    }
    expect((await sendRawRequest(dashboard.address.port, 'GET /package.json HTTP/1.1')).status).toBe(404)
    expect((await sendRawRequest(dashboard.address.port, 'OPTIONS * HTTP/1.1')).status).toBe(400)
  })

  it('accepts only its own host names, as protection against DNS rebinding', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ allowedHosts: ['nodes.example.com'] })
    const { port } = dashboard.address
    for (const host of ['localhost', 'a.localhost', '127.0.0.1', '[::1]', 'NODES.example.com', 'nodes.example.com.']) {
      const { status } = await sendRawRequest(port, `GET /api/nodes HTTP/1.1\nHost: ${host}:${port}`)
      expect(status, host).toBe(200)
    }
    for (const host of [
      'evil.example',
      '10.1.2.3',
      'localhost.evil.example',
      'nodes.example.com.evil',
      'localhost:1@x',
      '',
    ]) {
      const { status } = await sendRawRequest(port, `GET /api/nodes HTTP/1.1\nHost: ${host}`)
      expect(status, host).toBeGreaterThanOrEqual(400)
    }
    const twice = await sendRawRequest(port, `GET / HTTP/1.1\nHost: 127.0.0.1:${port}\nHost: evil.example`)
    expect(twice.status).toBeGreaterThanOrEqual(400)
    expect((await sendRawRequest(port, 'GET / HTTP/1.0\nHost: evil.example')).status).toBe(403)
    // Endpoints without a token do not reveal anything.
    expect((await sendRawRequest(port, 'GET /alive HTTP/1.1\nHost: pod.example')).status).toBe(200)
    expect(node.log.messages('warn').join('\n')).toContain('evil.example')
  })

  it('rejects requests from scripts and forms of other origins', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ actions: true })
    const { port } = dashboard.address
    const own = `http://127.0.0.1:${port}`
    const refused = [
      'GET /api/nodes HTTP/1.1\nOrigin: http://evil.example',
      `GET /api/events HTTP/1.1\nOrigin: http://127.0.0.1:${port + 1}`,
      'GET /api/nodes HTTP/1.1\nOrigin: null',
      'GET /api/nodes HTTP/1.1\nSec-Fetch-Site: cross-site\nSec-Fetch-Mode: no-cors\nSec-Fetch-Dest: image',
      'GET / HTTP/1.1\nSec-Fetch-Site: same-site\nSec-Fetch-Mode: navigate\nSec-Fetch-Dest: iframe',
    ]
    for (const request of refused) expect((await sendRawRequest(port, request)).status, request).toBe(403)
    const followed = 'GET / HTTP/1.1\nSec-Fetch-Site: cross-site\nSec-Fetch-Mode: navigate\nSec-Fetch-Dest: document'
    expect((await sendRawRequest(port, followed)).status).toBe(200)
    expect(
      (await sendRawRequest(port, `GET /api/nodes HTTP/1.1\nOrigin: ${own}\nSec-Fetch-Site: same-origin`)).status,
    ).toBe(200)

    const ping = '{"action":"ping","peer":"b@127.0.0.1"}'
    const post = (fields: string, body = ping) => sendRawRequest(port, `POST /api/actions HTTP/1.1\n${fields}`, body)
    const json = 'Content-Type: application/json'
    expect((await post(`${json}\nOrigin: http://evil.example`)).status).toBe(403)
    expect(
      (await post(`${json}\nSec-Fetch-Site: cross-site\nSec-Fetch-Mode: navigate\nSec-Fetch-Dest: document`)).status,
    ).toBe(403)
    expect((await post(`Content-Type: text/plain\nOrigin: ${own}`)).status).toBe(415)
    expect((await post('')).status).toBe(415)
    expect(node.observatory.acted).toEqual([])
    expect((await post(`${json}; charset=utf-8\nOrigin: ${own}`)).status).toBe(200)
    expect(node.observatory.acted.map(({ by }) => by)).toEqual(['a viewer at 127.0.0.1'])
  })

  it('allows actions only if they are enabled, and explains errors', async () => {
    const node = new FakeNode()
    await using readOnly = await node.open()
    await using open = await node.open({ actions: true })
    const json = 'Content-Type: application/json'
    const post = (port: number, body: string) => sendRawRequest(port, `POST /api/actions HTTP/1.1\n${json}`, body)
    expect((await post(readOnly.address.port, '{"action":"ping","peer":"b@h"}')).status).toBe(403)
    expect(node.observatory.acted).toEqual([])
    const { port } = open.address
    const done = await post(port, '{"action":"ping","peer":"b@h"}')
    expect(JSON.parse(done.body)).toEqual({ ok: true, text: 'b@h answered', code: null })
    for (const body of ['{', '[]', 'null', '"ping"', '{"action":"halt"}']) {
      expect((await post(port, body)).status, body).toBe(400)
    }
    expect((await post(port, `{"action":"ping","peer":"${'b'.repeat(20_000)}"}`)).status).toBe(413)
    expect((await post(port, '{"action":"\xff"}')).status).toBe(400)
    expect((await sendRawRequest(port, 'POST /api/nodes HTTP/1.1', '{}')).status).toBe(404)
    expect((await sendRawRequest(port, 'DELETE /api/nodes HTTP/1.1')).status).toBe(405)
  })
})

describe('the token', () => {
  it('gives full access as a bearer token, even with an unknown host name', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ token: TOKEN })
    const { port } = dashboard.address
    expect((await sendRawRequest(port, `GET /metrics HTTP/1.1\nHost: scraped.example\n${bearer}`)).status).toBe(200)
    expect((await sendRawRequest(port, `GET / HTTP/1.1\n${bearer}`)).body).toContain('<title>page')
    for (const path of ['/api/nodes', '/api/events', '/metrics', '/assets/index-abc123.js']) {
      const { headers, status } = await sendRawRequest(port, `GET ${path} HTTP/1.1`)
      expect([path, status, headers.get('www-authenticate')]).toEqual([path, 401, 'Bearer'])
    }
    expect((await sendRawRequest(port, `GET /api/nodes?token=${TOKEN} HTTP/1.1`)).status).toBe(401)
    expect((await sendRawRequest(port, 'GET /ready HTTP/1.1')).status).toBe(200)
  })

  it('is ignored in the URL of a request that needs none, because a proxy or the application may have added it', async () => {
    for (const options of [{}, { token: TOKEN }]) {
      await using dashboard = await new FakeNode().open(options)
      const { status } = await sendRawRequest(dashboard.address.port, `GET /?token=other HTTP/1.1\n${bearer}`)
      expect(status).toBe(200)
    }
  })

  it('moves from the URL to a cookie that scripts cannot read', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ token: TOKEN })
    const { port } = dashboard.address
    const entered = await sendRawRequest(port, `GET /?token=${TOKEN} HTTP/1.1`)
    expect([entered.status, entered.headers.get('location')]).toEqual([303, './'])
    const cookie = entered.headers.get('set-cookie') as string
    expect(cookie).toMatch(/^tsunagi_[0-9a-f]{12}=[\w-]{43}; HttpOnly; SameSite=Strict$/)
    expect(cookie).not.toContain(TOKEN)
    const value = cookie.split(';')[0] as string
    expect((await sendRawRequest(port, `GET /api/nodes HTTP/1.1\nCookie: other=1; ${value}`)).status).toBe(200)
    expect((await sendRawRequest(port, `GET / HTTP/1.1\nCookie: ${value}`)).body).toContain('<title>page')
    expect((await sendRawRequest(port, `GET / HTTP/1.1\nCookie: ${value.slice(0, -1)}`)).status).toBe(401)
    expect((await sendRawRequest(port, `GET / HTTP/1.1\nCookie: ${value}x`)).status).toBe(401)
    // The cookie does not allow requests from other origins.
    expect(
      (await sendRawRequest(port, `GET /api/nodes HTTP/1.1\nCookie: ${value}\nOrigin: http://evil.example`)).status,
    ).toBe(403)
    expect((await sendRawRequest(port, `GET /api/nodes HTTP/1.1\nCookie: ${value}\nHost: evil.example`)).status).toBe(
      403,
    )
  })

  it('is requested with a form if it is missing', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ token: TOKEN })
    const { port } = dashboard.address
    const login = await sendRawRequest(port, 'GET / HTTP/1.1')
    expect(login.status).toBe(401)
    expect(login.body).toContain('<form method="post" action="login">')
    const form = 'POST /login HTTP/1.1\nContent-Type: application/x-www-form-urlencoded'
    const own = `${form}\nOrigin: http://127.0.0.1:${port}`
    const entered = await sendRawRequest(port, own, `token=${TOKEN}`)
    expect([entered.status, entered.headers.has('set-cookie')]).toEqual([303, true])
    expect((await sendRawRequest(port, own, 'token=wrong')).body).toContain('Wrong token')
    expect((await sendRawRequest(port, 'GET /login HTTP/1.1')).headers.get('location')).toBe('./')
    expect((await sendRawRequest(port, `${form}\nOrigin: http://evil.example`, `token=${TOKEN}`)).status).toBe(403)
    expect((await sendRawRequest(port, `${form}\nHost: evil.example`, `token=${TOKEN}`)).status).toBe(403)
  })

  it('makes a browser that followed a link repeat the request, because it withheld its cookie', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ token: TOKEN })
    const navigation = 'GET / HTTP/1.1\nSec-Fetch-Mode: navigate\nSec-Fetch-Dest: document\nSec-Fetch-Site'
    const sent = await sendRawRequest(dashboard.address.port, `${navigation}: cross-site`)
    expect([sent.status, sent.body.includes('http-equiv="refresh"')]).toEqual([200, true])
    expect((await sendRawRequest(dashboard.address.port, `${navigation}: same-origin`)).status).toBe(401)
  })

  it('can be wrong ten times a minute per address, and each time is logged', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ token: TOKEN })
    const { port } = dashboard.address
    const guess = 'GET /api/nodes HTTP/1.1\nAuthorization: Bearer wrong'
    for (let i = 0; i < 5; i++) expect((await sendRawRequest(port, guess)).status).toBe(401)
    for (let i = 0; i < 5; i++) expect((await sendRawRequest(port, 'GET /?token=wrong HTTP/1.1')).status).toBe(401)
    const late = await sendRawRequest(port, guess)
    expect([late.status, late.headers.get('retry-after')]).toEqual([429, '6'])
    // Even the correct token is rejected, otherwise guessing could continue.
    expect((await sendRawRequest(port, `GET /api/nodes HTTP/1.1\n${bearer}`)).status).toBe(429)
    expect((await sendRawRequest(port, `GET /?token=${TOKEN} HTTP/1.1`)).status).toBe(429)
    expect(node.log.messages('warn')).toEqual([
      'dashboard: wrong token from 127.0.0.1',
      'dashboard: 10 wrong tokens from 127.0.0.1, which is blocked for now',
    ])
    expect(JSON.stringify(node.log.lines)).not.toContain('Bearer')
    node.clock.advance(60_000)
    expect((await sendRawRequest(port, `GET /api/nodes HTTP/1.1\n${bearer}`)).status).toBe(200)
  })
})

describe('the server limits', () => {
  it('close connections without a complete request', async () => {
    const node = new FakeNode()
    const server = { headersTimeout: 40, requestTimeout: 60, connectionsCheckingInterval: 20 }
    await using dashboard = await node.open({ actions: true }, { server })
    const halves = [
      '',
      'GET / HTT',
      'GET / HTTP/1.1\r\nHost: 127.0.0.1\r\nX-Slow: ',
      'POST /api/actions HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: 100\r\n\r\n{',
    ]
    for (const half of halves) {
      const socket = connect(dashboard.address.port, '127.0.0.1')
      socket.on('error', () => {})
      socket.write(half)
      const answer = await readAll(socket)
      expect([half, answer === '' ? 408 : parse(answer).status]).toEqual([half, 408])
    }
  })

  it('close connections whose client does not read the response', async () => {
    const closed = deferred()
    const listener: RequestListener = (_request, response) => {
      response.on('close', closed.resolve)
      response.end(Buffer.alloc(50_000_000))
    }
    const server = await listen({ host: '127.0.0.1', port: 0, viewers: 1 }, listener, {
      idleTimeout: 50,
    })
    const socket = connect(server.address.port, '127.0.0.1')
    socket.on('error', () => {})
    socket.pause()
    socket.write('GET / HTTP/1.1\r\nHost: localhost\r\n\r\n')
    await closed.promise
    socket.resume()
    expect((await readAll(socket)).length).toBeLessThan(50_000_000)
    await server.close()
  })

  it('reject long headers, and connections above the maximum', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ viewers: 1 }, { server: { visitors: 2 } })
    const { port } = dashboard.address
    expect((await sendRawRequest(port, `GET / HTTP/1.1\nX-Long: ${'x'.repeat(20_000)}`)).status).toBe(431)
    const idle = Array.from({ length: 3 }, () => connect(port, '127.0.0.1'))
    await Promise.all(idle.map((socket) => once(socket, 'connect')))
    const socket = connect(port, '127.0.0.1')
    socket.on('error', () => {})
    socket.write('GET /alive HTTP/1.1\r\nHost: localhost\r\n\r\n')
    expect(await readAll(socket)).toBe('')
    for (const it of idle) it.destroy()
  })

  it('cap the number of viewers, and ask additional viewers to retry later', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({ viewers: 2 })
    const url = `${dashboard.url}api/events`
    await using first = await EventReader.open(url)
    await using second = await EventReader.open(`${dashboard.url}api/tail?pubsub=MyApp.PubSub&topic=t`)
    await first.until((it) => it.last('overview'))
    await second.until((it) => it.retry)
    const third = await sendRawRequest(dashboard.address.port, 'GET /api/events HTTP/1.1')
    expect([third.status, third.headers.get('retry-after')]).toEqual([503, '30'])
    expect(JSON.parse(third.body).error.code).toBe('too_many_viewers')
    expect(node.log.messages('warn')).toEqual([
      'dashboard: rejected a viewer at 127.0.0.1: the limit of 2 viewers is reached; see the viewers option',
    ])
  })
})

describe('binding', () => {
  it('to a non-loopback address requires a token, and logs a warning', async () => {
    const node = new FakeNode()
    for (const host of ['0.0.0.0', '::', '192.0.2.1', 'node.example.com']) {
      const opening = node.open({ host })
      await expect(opening, host).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'dashboard.token' })
    }
    await using dashboard = await node.open({ host: '0.0.0.0', token: TOKEN })
    expect(dashboard.url).toBe(`http://127.0.0.1:${dashboard.address.port}/`)
    expect(node.log.messages('warn')).toEqual([
      expect.stringMatching(/^the dashboard listens on 0\.0\.0\.0 .* without TLS/),
    ])
  })

  it('to a port that is taken fails with a clear error', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open()
    const { port } = dashboard.address
    await expect(node.open({ port })).rejects.toMatchObject({
      code: 'ERR_LISTEN',
      message: `the dashboard cannot listen on 127.0.0.1 port ${port}: the port is in use (port 0 selects a free one)`,
    })
    expect(node.closers.size).toBe(1)
  })

  it('is released when the node closes, along with all streams', async () => {
    const node = new FakeNode()
    const dashboard = await node.open()
    await using reader = await EventReader.open(`${dashboard.url}api/events`)
    await reader.until((it) => it.last('overview'))
    for (const closer of node.closers) await closer()
    await reader.closed()
    expect([node.observatory.followers, node.clock.pending, node.closers.size]).toEqual([0, 0, 0])
    await expect(fetch(dashboard.url)).rejects.toThrow('fetch failed')
    await dashboard.close()
  })

  it('to a host application requires a token, or false if the application authenticates users', async () => {
    const node = new FakeNode()
    const mount = (options: object) => {
      return attachDashboard(node.asNode, node.observatory, resolveMountOptions(options as MountOptions))
    }
    expect(() => mount({})).toThrow('token: expected a token, or false if the application authenticates users itself')
    await using trusting = mount({ token: false })
    const bindings = {
      incoming: { url: '/api/nodes', socket: { localAddress: '192.0.2.1', remoteAddress: '192.0.2.9' } },
    }
    expect((await trusting.fetch(new Request('http://192.0.2.1/api/nodes'), bindings)).status).toBe(200)
    await using server = await serve(trusting.handler)
    expect((await sendRawRequest(server.port, 'GET /api/nodes HTTP/1.1')).status).toBe(200)
  })
})
