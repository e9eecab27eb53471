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

/** The code that docs/deployment.md gives for shutdown and for pm2's readiness, with its advice for BullMQ applied. */
function documentedCode() {
  const page = readFileSync(join(here, '../../docs/deployment.md'), 'utf8')
  const firstBlock = (heading) => /```[jt]s\n(.*?)```/s.exec(page.split(`\n## ${heading}\n`)[1])[1]
  const shutdown = firstBlock('Shut down gracefully').replace('await node.leave()', 'await workload.close()\n$&')
  return shutdown + firstBlock('Deploy with pm2')
}

/** Installs a tarball or a built checkout, and returns the folder that contains the shop with that build. */
export function install(path) {
  const work = mkdtempSync(join(cache, 'new-'))
  try {
    let packed = resolve(path)
    if (statSync(packed).isDirectory()) {
      npm(packed, 'pack', '--ignore-scripts', '--pack-destination', work)
      packed = join(work, readdirSync(work)[0])
    }
    const folder = join(cache, createHash('sha256').update(readFileSync(packed)).digest('hex').slice(0, 12))
    if (!existsSync(folder)) {
      writeFileSync(join(work, 'package.json'), '{ "private": true, "type": "module" }\n')
      npm(work, 'install', packed)
      renameSync(work, folder)
    }
    for (const file of ['app.mjs', 'shop.mjs', 'workload.mjs']) copyFileSync(join(here, file), join(folder, file))
    cpSync(join(here, 'recipes'), join(folder, 'recipes'), { recursive: true })
    appendFileSync(join(folder, 'app.mjs'), documentedCode())
    return folder
  } finally {
    rmSync(work, { recursive: true, force: true })
  }
}
