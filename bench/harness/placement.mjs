import { execFileSync } from 'node:child_process'
import { availableParallelism } from 'node:os'
import { onPath } from './stage.mjs'

const processors = availableParallelism()

/** Whether processes can be pinned to a CPU. */
export const canPlace = process.platform === 'linux' && processors > 1 && onPath('taskset')

/**
 * Pins both ends to CPUs. Otherwise, the scheduler puts two processes that wake each other on either one core or two,
 * and keeps them there. Waking a process on another, idle core takes longer than the rest of a round trip.
 *
 * @param {import('../participants/participant.mjs').Pair} pair
 * @param {'apart' | 'together' | 'free'} how
 */
export function place({ sender, receiver }, how) {
  if (!canPlace) return
  const all = `0-${processors - 1}`
  pin(sender.pid, how === 'free' ? all : '0')
  pin(receiver.pid, how === 'free' ? all : how === 'apart' ? '1' : '0')
}

/** Pins all threads of a process. @param {number | undefined} pid @param {string} list of processors */
function pin(pid, list) {
  execFileSync('taskset', ['--all-tasks', '--cpu-list', '--pid', list, String(pid)], { stdio: 'ignore' })
}
