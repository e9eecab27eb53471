#!/usr/bin/env node
import * as module from 'node:module'

const isServing = process.argv[2] === 'start' || process.argv[2] === 'epmd'
/** A server's output is a log, whose loss must not stop it. Any other output is the command's result. */
const isOutputLog = isServing && !process.argv.some((it) => ['--repl', '--help', '-h', '--version', '-V'].includes(it))

process.stdout.once('error', ({ code, message }: NodeJS.ErrnoException) => {
  // The reader of a pipe may close it early, as in `tsunagi names | head -1`.
  if (code === 'EPIPE' && !isServing) process.exit(process.exitCode)
  const reason = code === 'EPIPE' ? 'the reader closed the pipe' : message.replace(/, write$/, '')
  process.stderr.write(`tsunagi: the output cannot be written: ${reason}\n`)
  if (!isOutputLog) process.exit(1)
  process.stdout.on('error', () => {})
})
// If stderr fails, there is nowhere to report the error.
process.stderr.on('error', () => {})

// Node.js 22.8 and newer can cache compiled code for the next run. Must run before the import below to include it.
;(module as { enableCompileCache?: () => unknown }).enableCompileCache?.()
void import('./program.ts').then(({ run }) => run(process.argv.slice(2)))
