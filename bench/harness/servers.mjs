// Private PostgreSQL, Redis and etcd servers on loopback, which sync every commit to disk.
import { execFile, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { freePort } from './stage.mjs'

/** @typedef {{ url: string, pid: number, restart(): Promise<void>, stop(): Promise<void> }} Server */

const POSTGRES_PROGRAMS = '/usr/lib/postgresql'
/** PostgreSQL and PgBouncer refuse to run as root. */
const AS_OWNER =
  process.getuid?.() === 0 ? ['setpriv', '--reuid=postgres', '--regid=postgres', '--clear-groups'] : ['env']

/** @returns {Promise<Server>} */
export async function startPostgres() {
  const [directory, port] = [mkdtempSync(join(tmpdir(), 'tsunagi-bench-')), await freePort()]
  const version = Math.max(...readdirSync(POSTGRES_PROGRAMS).map(Number))
  const command = (/** @type {string} */ name) => [
    ...AS_OWNER,
    `${POSTGRES_PROGRAMS}/${version}/bin/${name}`,
    '-D',
    'data',
  ]

  chmodSync(directory, 0o777)
  const [file = '', ...args] = [...command('initdb'), '-U', 'bench', '-A', 'trust', '--no-sync']
  execFileSync(file, args, { cwd: directory })
  const settings = ['-h', '127.0.0.1', '-p', `${port}`, '-k', '', '-N', '200']
  return start([...command('postgres'), ...settings], directory, `postgres://bench@127.0.0.1:${port}/postgres`)
}

/** Starts PgBouncer in transaction mode. @param {Server} database @returns {Promise<Server>} */
export async function startPgBouncer(database) {
  const [directory, port] = [mkdtempSync(join(tmpdir(), 'tsunagi-bench-')), await freePort()]
  const settings = [
    '[databases]',
    `* = host=127.0.0.1 port=${new URL(database.url).port} user=bench`,
    '[pgbouncer]',
    'listen_addr = 127.0.0.1',
    `listen_port = ${port}`,
    'unix_socket_dir =',
    'auth_type = any',
    'pool_mode = transaction',
    'max_client_conn = 500',
  ]
  chmodSync(directory, 0o755)
  writeFileSync(join(directory, 'pgbouncer.ini'), settings.join('\n'))
  return start([...AS_OWNER, 'pgbouncer', 'pgbouncer.ini'], directory, `postgres://bench@127.0.0.1:${port}/postgres`)
}

/** @param {string[]} more further arguments @returns {Promise<Server>} */
export async function startRedis(more = []) {
  const [directory, port] = [mkdtempSync(join(tmpdir(), 'tsunagi-bench-')), await freePort()]
  const settings = [
    '--bind',
    '127.0.0.1',
    '--port',
    `${port}`,
    '--save',
    '',
    '--appendonly',
    'yes',
    '--appendfsync',
    'always',
  ]
  return start(['redis-server', ...settings, ...more], directory, `redis://127.0.0.1:${port}`)
}

/** Starts a Redis Cluster of three primaries without replicas. @returns {Promise<Server[]>} */
export async function startRedisCluster() {
  const shards = []
  for (let i = 0; i < 3; i++) {
    shards.push(await startRedis(['--cluster-enabled', 'yes', '--cluster-port', `${await freePort()}`]))
  }
  await redisCli('--cluster', 'create', ...shards.map(({ url }) => new URL(url).host), '--cluster-yes')
  for (const shard of shards) while (!(await askRedis(shard, 'cluster', 'info')).includes('state:ok')) await sleep(100)
  return shards
}

/** @param {number} size the number of members @returns {Promise<Server[]>} */
export async function startEtcd(size) {
  const address = async () => `http://127.0.0.1:${await freePort()}`
  const members = []
  for (let i = 0; i < size; i++) members.push({ name: `member${i}`, peerUrl: await address(), url: await address() })
  const cluster = members.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join()

  return Promise.all(
    members.map(({ name, peerUrl, url }) => {
      const command = [
        ...['etcd', '--name', name, '--initial-cluster', cluster],
        ...['--listen-peer-urls', peerUrl, '--initial-advertise-peer-urls', peerUrl],
        ...['--listen-client-urls', url, '--advertise-client-urls', url],
      ]
      return start(command, mkdtempSync(join(tmpdir(), 'tsunagi-bench-')), url)
    }),
  )
}

/** @param {Server} server @param {string[]} words */
export function askRedis({ url }, ...words) {
  return redisCli('-u', url, ...words)
}

/** @param {string[]} args */
async function redisCli(...args) {
  const reply = (await promisify(execFile)('redis-cli', args)).stdout.trim()
  if (/^(ERR|IOERR)/.test(reply)) throw new Error(`redis-cli ${args.join(' ')}: ${reply}`)
  return reply
}

/** @param {number} pid @returns {number} */
export function processTreeCpuUs(pid) {
  try {
    return readdirSync(`/proc/${pid}/task`).reduce((sum, task) => {
      const read = (/** @type {string} */ file) => readFileSync(`/proc/${pid}/task/${task}/${file}`, 'utf8')
      const children = (read('children').match(/\d+/g) ?? []).map((child) => processTreeCpuUs(Number(child)))
      return children.reduce((a, b) => a + b, sum + Number.parseInt(read('schedstat'), 10) / 1000)
    }, 0)
  } catch {
    // The process has just exited.
    return 0
  }
}

/** @param {string[]} command @param {string} directory @param {string} url @returns {Promise<Server>} */
async function start([file = '', ...args], directory, url) {
  const server = spawn(file, args, { cwd: directory })
  const exited = once(server, 'exit')
  const interrupt = () => void server.kill('SIGINT')
  process.on('exit', interrupt)

  await new Promise((resolve, reject) => {
    for (const output of [server.stdout, server.stderr])
      output.on('data', (text) => /ready to (accept|serve)|process up/i.test(text) && resolve(text))
    exited.then(() => reject(new Error(`${url} did not start`)), reject)
  })
  const stop = async () => {
    interrupt()
    await exited
    rmSync(directory, { recursive: true, force: true })
  }
  const restart = async () => {
    interrupt()
    await exited
    Object.assign(handle, await start([file, ...args], directory, url))
  }
  const handle = { url, pid: Number(server.pid), restart, stop }
  return handle
}
