import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { startChild } from '../harness/children.mjs'
import { processTreeCpuUs, startPostgres } from '../harness/servers.mjs'
import { freePort } from '../harness/stage.mjs'

export const thisBuild = fileURLToPath(new URL('../../dist/index.js', import.meta.url))

/** @type {import('../harness/servers.mjs').Server[]} */
const servers = []

/** Deletes the databases and exits, which stops the hosts. */
export async function finish() {
  await Promise.all(servers.map((server) => server.stop()))
  process.exit()
}

/** Creates a directory that is deleted when the process exits. */
export function temporaryDirectory() {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-bench-'))
  process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 }))
  return directory
}

/** Starts `endpoints/actor-host.mjs`. @param {'memory' | 'directory' | 'PostgreSQL'} store @param {number} [httpPort] */
export async function startActorHost(store, build = thisBuild, httpPort = undefined) {
  const server = store === 'PostgreSQL' ? await startPostgres() : undefined
  if (server !== undefined) servers.push(server)
  const directory = store === 'directory' ? temporaryDirectory() : undefined
  const port = await freePort()
  const script = new URL('../endpoints/actor-host.mjs', import.meta.url).href
  const ask = await startChild(script, { build, port, httpPort, directory, url: server?.url })
  const pid = await ask('pid')
  const cpuUs = () => processTreeCpuUs(pid) + (server === undefined ? 0 : processTreeCpuUs(server.pid))
  return { ask, cpuUs, port }
}
