import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import type { Conditions } from '../../base/conditions.ts'
import type { Logger } from '../../base/logger.ts'

const NO_DESCRIPTORS = 'out-of-file-descriptors'
/** A process at its limit keeps freeing and reusing descriptors, so one successful check does not end the problem. */
const TTL_MS = 20_000

/** Reports a process that cannot open files or sockets. It also logs, because `tsunagi status` cannot connect to it. */
export function checkFileDescriptors(node: string, conditions: Conditions, logger: Logger): void {
  try {
    closeSync(openSync(devNull, 'r'))
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code !== 'EMFILE' && code !== 'ENFILE') return

    const message = `${node} is out of file descriptors`
    const limit = code === 'EMFILE' ? 'its limit (ulimit -n)' : "the system's limit"
    const advice = `It cannot open files or accept connections. Look for leaked sockets and files, or raise ${limit}.`
    if (!conditions.isReported(NO_DESCRIPTORS, node)) logger.error({ code }, `${message} (${code}). ${advice}`)
    conditions.report({ kind: NO_DESCRIPTORS, subject: node, message, reason: code, advice, after: 0, ttl: TTL_MS })
  }
}
