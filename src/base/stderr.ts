// A log line is dropped if the disk is full or the pipe's reader has exited. By default, Node.js would exit instead.
import { nextTick } from './timers.ts'

/** Writes a line to stderr, if possible. */
export function writeLogLine(line: string): void {
  process.stderr.write(line)
  tolerateFailedWrite()
}

/** Emits a process warning. Node.js prints it on the next tick, and survives only the stream's first failure. */
export function emitWarning(warning: string, code: string): void {
  process.emitWarning(warning, { code })
  nextTick(tolerateFailedWrite)
}

/**
 * A failed write emits `error` later, which is fatal without a listener. The stream belongs to the application, so it
 * gets a listener only once a write has failed or is left pending.
 */
function tolerateFailedWrite(): void {
  const { stderr } = process
  const mayFail = stderr.errored || stderr.writableLength > 0
  if (mayFail && !stderr.listeners('error').includes(ignore)) stderr.on('error', ignore)
}

function ignore(): void {}
