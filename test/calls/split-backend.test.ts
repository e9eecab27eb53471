/** @module-tag build */
/** @module-tag long */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { build } from 'vite'
import { expect, it, onTestFinished } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { Cluster } from '../support/cluster.ts'
import { requestToken, sendRequests } from './backend/requests.ts'
import { auth, authenticate, createLedger, createOrders } from './backend/services.ts'

const pathTo = (relative: string): string => fileURLToPath(new URL(relative, import.meta.url))

/** Bundles and minifies an entry point together with the built package. Returns the file. */
async function bundle(name: string): Promise<string> {
  const outDir = mkdtempSync(join(tmpdir(), 'tsunagi-backend-'))
  onTestFinished(() => rmSync(outDir, { recursive: true }))
  await build({
    configFile: false,
    logLevel: 'error',
    resolve: { alias: { '../../../src/index.ts': pathTo('../../dist/index.mjs') } },
    build: {
      ssr: pathTo(`backend/${name}.ts`),
      outDir,
      minify: true,
      rolldownOptions: { output: { entryFileNames: 'main.mjs', codeSplitting: false } },
    },
  })

  const file = join(outDir, 'main.mjs')
  expect(/class (ApiError|RpcError)\b|\b(ApiError|RpcError) ?= ?class/.test(readFileSync(file, 'utf8'))).toBe(false)
  return file
}

it('a backend that is split across two minified bundles responds like the monolith', async () => {
  const monolith = await sendRequests(auth, createOrders(createLedger(() => authenticate(requestToken.getStore()))))
  expect(monolith).toEqual([
    '401 "wrong password"',
    '401 "not signed in"',
    '200 {"debt":"4.30"}',
    '200 {"debt":"4.10"}',
    '200 {"debt":"8.40"}',
    '402 "10.00"',
    '404 "no such gin"',
    '500 internal error',
    '200 ["4.10",404]',
  ])

  await using cluster = await Cluster.create()
  const start = async (name: string, connectTo: string[]) => {
    const options = { name: `${name}@127.0.0.1`, cookie: cluster.cookie, epmd: { port: cluster.epmdPort }, connectTo }
    return startNodeProcess([await bundle(name), JSON.stringify(options)])
  }
  await using provider = await start('provider', [])
  await provider.waitForOutput(/^ready$/)
  await using gateway = await start('gateway', ['provider@127.0.0.1'])

  expect(JSON.parse(await gateway.waitForOutput(/^\[/))).toEqual(monolith)
  await provider.waitForOutput(/orders\.place threw an unexpected exception: TypeError/)
}, 120_000)
