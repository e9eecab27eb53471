import { monotonicNow } from '../../base/timers.ts'
import { count } from '../output.ts'

const REDRAW_INTERVAL_MS = 100
const CLEAR_LINE = '\r\u001b[K'

/** Shows how many keys have been processed, on one line of stderr. Prints nothing unless stderr is a terminal. */
export class Progress {
  #drawnAt = Number.NEGATIVE_INFINITY

  update(action: string, done: number, total?: number): void {
    if (!process.stderr.isTTY || monotonicNow() - this.#drawnAt < REDRAW_INTERVAL_MS) return
    this.#drawnAt = monotonicNow()
    const text = total ? `${Math.floor((100 * done) / total)}% of ${count(total, 'key')}` : count(done, 'key')
    process.stderr.write(`${CLEAR_LINE}${action}: ${text}`)
  }

  clear(): void {
    if (Number.isFinite(this.#drawnAt)) process.stderr.write(CLEAR_LINE)
  }
}
