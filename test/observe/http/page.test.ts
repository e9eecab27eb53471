import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { loadPage } from '../../../src/observe/http/page.ts'
import { FakeNode, sendRawRequest } from './support.ts'

let place: string
const script = `console.log(${JSON.stringify('x'.repeat(1000))})`

beforeAll(async () => {
  place = `${await mkdtemp(join(tmpdir(), 'tsunagi-page-'))}/`
  await mkdir(join(place, 'assets'))
  await writeFile(join(place, 'index.html'), '<!doctype html><title>built</title>')
  await writeFile(join(place, 'assets/index-1a2b.js'), script)
  await writeFile(join(place, 'assets/style-3c4d.css'), `a{color:red}${' '.repeat(1000)}`)
  await writeFile(join(place, 'notes.md'), 'not for browsers')
})

afterAll(() => rm(place, { recursive: true }))

describe('the page', () => {
  it('is sent in an encoding that the browser accepts', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({}, { page: () => loadPage(place) })
    const get = (path: string, headers = {}) => fetch(new URL(path, dashboard.url), { headers })
    const plain = await get('assets/index-1a2b.js', { 'accept-encoding': 'identity' })
    expect([plain.headers.get('content-encoding'), await plain.text()]).toEqual([null, script])
    expect(plain.headers.get('cache-control')).toBe('private, max-age=31536000, immutable')
    const { port } = dashboard.address
    const compressed = await sendRawRequest(port, 'GET /assets/index-1a2b.js HTTP/1.1\nAccept-Encoding: gzip, br')
    expect(compressed.headers.get('content-encoding')).toBe('gzip')
    expect(compressed.headers.get('vary')).toBe('accept-encoding')
    const without = await sendRawRequest(port, 'GET /assets/index-1a2b.js HTTP/1.1\nAccept-Encoding: gzip;q=0, br')
    expect([without.headers.get('content-encoding'), without.body]).toEqual([undefined, script])
    const page = await loadPage(place)
    const zipped = page?.get('/assets/index-1a2b.js')?.gzip as Uint8Array
    expect(gunzipSync(zipped).toString()).toBe(script)
    const index = await get('')
    expect([index.headers.get('cache-control'), await index.text()]).toEqual([
      'no-cache',
      '<!doctype html><title>built</title>',
    ])
  })

  it('answers a HEAD request without a body', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({}, { page: () => loadPage(place) })
    const { port } = dashboard.address
    const head = await sendRawRequest(port, 'HEAD / HTTP/1.1')
    expect([head.status, head.body]).toEqual([200, ''])
  })

  it('contains only files with known types from its own folder', async () => {
    const page = await loadPage(place)
    expect([...(page?.keys() ?? [])].sort()).toEqual(['/assets/index-1a2b.js', '/assets/style-3c4d.css', '/index.html'])
  })

  it('is replaced by an error if it was not built, and everything else works', async () => {
    const node = new FakeNode()
    await using dashboard = await node.open({}, { page: () => loadPage(join(place, 'nowhere')) })
    const { port } = dashboard.address
    const index = await sendRawRequest(port, 'GET / HTTP/1.1')
    expect(index.status).toBe(503)
    expect(JSON.parse(index.body).error).toEqual({
      code: 'no_page',
      message: 'the page is missing: run npm run build. /api, /metrics, /alive and /ready work without it',
    })
    for (const path of ['/api/overview', '/metrics', '/alive', '/ready']) {
      expect((await sendRawRequest(port, `GET ${path} HTTP/1.1`)).status, path).toBe(200)
    }
  })
})
