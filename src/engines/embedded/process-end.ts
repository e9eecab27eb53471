// How stores tell their peers that their process is ending, even if the application never calls `leave()`. Each event has
// one listener for all stores, because Node.js warns about more than ten.
import { systemClock } from '../../base/clock.ts'
import { type ExitNotice, sendExitNotices } from '../../base/exit-notice/send.ts'

const SIGNALS = ['SIGTERM', 'SIGINT'] as const
/** How long a signal can be delayed if the application has no handler for it. Docker kills after 10 s. */
const RESIGN_TIMEOUT_MS = 5000

/** A store that is open. */
export interface ExitingStore {
  /** Closes the replica for good, and says `bye`. A process can survive its `exit` event, so the order matters. */
  closeNow(): void
  /** Proves to peers that the replica has closed, in case `bye` is lost. */
  exitNotices(): ExitNotice[]
  /** Writes the store's last messages to the sockets. No asynchronous work runs after the `exit` event. */
  flushLinks(): void
}

/** Gives up a store's vote, and resolves when another node has it, or none can take it. */
type Resign = () => Promise<void>

const openStores = new Set<ExitingStore>()
const voters = new Set<Resign>()

/** Runs before the application's listeners, any of which can throw or exit. */
function closeStores(): void {
  for (const store of openStores) store.closeNow()
  sendExitNotices([...openStores].flatMap((store) => store.exitNotices()))
}

function flushLinks(): void {
  for (const store of openStores) store.flushLinks()
}

/** Closes a store in the process's `exit` event, until the returned function is called. */
export function closeOnExit(store: ExitingStore): () => void {
  if (openStores.size === 0) process.prependListener('exit', closeStores).on('exit', flushLinks)
  openStores.add(store)
  return () => {
    if (openStores.delete(store) && openStores.size === 0) process.off('exit', closeStores).off('exit', flushLinks)
  }
}

function resignAll(signal: NodeJS.Signals): void {
  // This listener runs first, so the application's `once` listeners are still registered.
  const isHandled = process.listenerCount(signal) > 0
  const resigned = Promise.all(Array.from(voters, (resign) => resign()))
  voters.clear()
  stopListening()
  if (isHandled) return

  const raise = (): void => {
    timer.cancel()
    if (!hasRaised) process.kill(process.pid, signal)
    hasRaised = true
  }
  let hasRaised = false
  const timer = systemClock.after(RESIGN_TIMEOUT_MS, raise, { keepAlive: true })
  void resigned.then(raise)
}

/**
 * Sets whether a store resigns on SIGTERM and SIGINT. Without that, a container that never calls `leave()` would take its vote with
 * it, and its successor in another container could not prove that it has exited.
 */
export function resignOnSignal(resign: Resign, isNeeded: boolean): void {
  if (voters.has(resign) === isNeeded) return
  if (isNeeded && voters.size === 0) for (const signal of SIGNALS) process.prependOnceListener(signal, resignAll)
  voters[isNeeded ? 'add' : 'delete'](resign)
  if (voters.size === 0) stopListening()
}

function stopListening(): void {
  for (const signal of SIGNALS) process.off(signal, resignAll)
}
