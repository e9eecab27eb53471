// Installs a Tsunagi build together with the shop. Each build is installed once, into a folder in .cache.
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  appendFileSync,
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'

const here = fileURLToPath(new URL('.', import.meta.url))
export const cache = join(here, '.cache')
const npm = (cwd, ...args) =>
  execFileSync('npm', [...args, '--no-audit', '--no-fund', '--loglevel=error'], {
    cwd,
    stdio: ['ignore', 'ignore', 'inherit'],
  })

const changed = (file) => statSync(join(here, file), { throwIfNoEntry: false })?.mtimeMs ?? 0

/** Installs the shop's dependencies if they are missing or outdated. */
export function installDependencies() {
  if (changed('node_modules/.package-lock.json') < changed('package-lock.json')) npm(here, 'ci')
  mkdirSync(cache, { recursive: true })
}

/** The first code block under a heading of the manual. */
function firstBlock(page, heading) {
  const section = readFileSync(join(here, '../../docs', page), 'utf8').split(`\n## ${heading}\n`)[1]
  return /```[jt]s\n(.*?)```/s.exec(section)[1]
}

/** Inserts code after the comment line that starts with `marker`. */
function insertAt(program, marker, code) {
  const [line] = new RegExp(`// ${marker}.*\n`).exec(program)
  return program.replace(line, () => line + code)
}

const LEAVE_CALL = 'await node.leave({ servers: [server] })'
const STOP_ADAPTERS = 'io.engine.close()\nawait delay(1000)\nawait cron.shutdown()\nawait worker.close()\n'

/** Gives a program from the manual one of the two shutdown handlers. The `manual` one gets `code` after `marker`. */
function withHandler(program, handler, marker, code) {
  if (!program.includes(LEAVE_CALL)) throw new Error(`The manual's handler no longer has \`${LEAVE_CALL}\``)
  if (handler === 'leave') return program
  const steps = insertAt(readFileSync(join(here, 'manual-handler.mjs'), 'utf8'), marker, code)
  return program.replace(LEAVE_CALL, () => steps)
}

/** The manual's code for shutdown and for pm2's readiness. */
function documentedCode(handler) {
  const shutdown = firstBlock('operate/shutdown.md', 'Handle SIGTERM')
  const readiness = firstBlock('operate/deployment.md', 'Deploy with pm2')
  return withHandler(shutdown, handler, 'Close what', 'await workload.close()\n') + readiness
}

/** The program in docs/operate/production.md, with the adapters that production-setup.mjs opens. */
function productionProgram(handler) {
  const setup = readFileSync(join(here, 'production-setup.mjs'), 'utf8')
  const program = insertAt(firstBlock('operate/production.md', 'Write the server'), 'Open stores', setup)
  return withHandler(program, handler, 'Stop Socket.IO', STOP_ADAPTERS)
}

/** Installs a tarball or a built checkout, and returns the folder that contains the shop with that build. */
export function install(path, handler) {
  const work = mkdtempSync(join(cache, 'new-'))
  try {
    let packed = resolve(path)
    if (statSync(packed).isDirectory()) {
      npm(packed, 'pack', '--ignore-scripts', '--pack-destination', work)
      packed = join(work, readdirSync(work)[0])
    }
    const folder = join(
      cache,
      `${createHash('sha256').update(readFileSync(packed)).digest('hex').slice(0, 12)}-${handler}`,
    )
    if (!existsSync(folder)) {
      writeFileSync(join(work, 'package.json'), '{ "private": true, "type": "module" }\n')
      npm(work, 'install', packed)
      renameSync(work, folder)
    }
    for (const file of ['app.mjs', 'coordination.mjs', 'shop.mjs', 'values.mjs', 'workload.mjs'])
      copyFileSync(join(here, file), join(folder, file))
    cpSync(join(here, 'recipes'), join(folder, 'recipes'), { recursive: true })
    appendFileSync(join(folder, 'app.mjs'), documentedCode(handler))
    writeFileSync(join(folder, 'server.mjs'), productionProgram(handler))
    const example = readFileSync(join(here, '../../examples/deploy/node.mjs'), 'utf8')
    writeFileSync(join(folder, 'node.mjs'), example)
    writeFileSync(
      join(folder, 'node-without-handler.mjs'),
      example.slice(0, example.indexOf('async function shutDown')),
    )
    return folder
  } finally {
    rmSync(work, { recursive: true, force: true })
  }
}
