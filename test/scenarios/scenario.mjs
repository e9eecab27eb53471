// The setup and verdict that all scenarios share. run.mjs runs each scenario in its own process, with its settings as JSON.
import { appendFileSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { freePort } from './servers.mjs'

export const settings = JSON.parse(process.argv[2])

export async function openScenario({ timeoutMs = 240_000 } = {}) {
  const { logFile, title } = settings

  const home = mkdtempSync(join(tmpdir(), 'scenario-'))
  process.on('exit', () => {
    // pm2's workers outlive its daemon briefly. Move the directory first, so that they cannot recreate files in it.
    const trash = `${home}-trash`
    renameSync(home, trash)
    rmSync(trash, { recursive: true, force: true, maxRetries: 10 })
  })
  writeFileSync(logFile, '')
  const log = (text) => appendFileSync(logFile, `${new Date().toISOString().slice(11, 23)} ${text}\n`)

  /** Prints the verdict and exits. */
  function finish(problems, ...figures) {
    const details = [`${process.uptime().toFixed(1)} s`, ...figures].join(', ')
    const lines =
      problems.length === 0
        ? [`${title}: ok (${details})`]
        : [`${title}: FAILED (${details})`, ...problems, `log: ${logFile}`]
    log(lines.join('\n  '))
    console.log(lines.join('\n  '))
    process.exit(problems.length === 0 ? 0 : 1)
  }
  process.once('uncaughtException', (error) => {
    log(error.stack)
    finish([error.message])
  })
  process.once('disconnect', () => process.exit(1)) // run.mjs has exited
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1))
  setTimeout(() => finish([`timed out after ${timeoutMs / 1000} s`]), timeoutMs)

  const jobLog = join(home, 'jobs')
  const env = {
    ERL_EPMD_PORT: String(await freePort()),
    HOME: home,
    JOB_LOG: jobLog,
    NODE_ENV: 'production',
    PATH: process.env.PATH,
    // An EPMD inherits the nodes that an earlier one on its port has left in this directory.
    TMPDIR: home,
  }
  return { ...settings, env, jobLog, log, finish }
}
