import { emitKeypressEvents, type Key } from 'node:readline'

/** Escape sequences that enter and leave the alternate screen, hiding the cursor while it is active. */
const ENTER = '\u001b[?1049h\u001b[?25l'
const LEAVE = '\u001b[?25h\u001b[?1049l'

/** The lines on the screen. Only the body scrolls. */
interface Frame {
  readonly head: readonly string[]
  readonly body: readonly string[]
  readonly foot: readonly string[]
}

/** Takes over the whole terminal, and restores it when disposed. */
export class Screen implements Disposable {
  readonly #onKey: (text: string | undefined, key: Key) => void
  readonly #draw: () => void
  readonly #quit = new AbortController()
  #offset = 0
  #overflow = 0

  /**
   * @param draw called after a resize and after each handled key
   * @param keys key handlers, by character or key name, such as `p` or `up`
   */
  constructor(draw: () => void, keys: Readonly<Record<string, () => void>> = {}) {
    this.#draw = draw
    this.#onKey = (text = '', { name = '', ctrl }) => {
      if (ctrl === true ? name === 'c' : text === 'q') this.#quit.abort()
      const act = ctrl === true ? undefined : (keys[text] ?? keys[name])
      act?.()
      if (act !== undefined) draw()
    }

    process.stdout.write(ENTER)
    process.stdout.on('resize', draw)
    // Restore the terminal even if the process exits without disposing the screen.
    process.on('exit', this.#leave)

    const { stdin } = process
    if (stdin.isTTY !== true) return
    stdin.setRawMode(true)
    emitKeypressEvents(stdin)
    stdin.on('keypress', this.#onKey).resume()
  }

  /** Aborts when the user presses `q` or Ctrl-C. */
  get quit(): AbortSignal {
    return this.#quit.signal
  }

  get width(): number {
    return process.stdout.columns ?? 80
  }

  /** Scrolls the body down, or up by a negative number of lines. */
  scroll(lines: number): void {
    this.#offset = Math.max(0, Math.min(this.#overflow, this.#offset + lines))
  }

  draw({ head, body, foot }: Frame): void {
    const bodyHeight = Math.max(1, (process.stdout.rows ?? 24) - head.length - foot.length)
    this.#overflow = Math.max(0, body.length - bodyHeight)
    this.#offset = Math.min(this.#offset, this.#overflow)
    const shown = body.slice(this.#offset, this.#offset + bodyHeight)
    const blank = Array.from({ length: bodyHeight - shown.length }, () => '')
    const lines = [...head, ...shown, ...blank, ...foot]
    process.stdout.write(`\u001b[H${lines.map((line) => `${line}\u001b[K`).join('\r\n')}\u001b[J`)
  }

  readonly #leave = (): void => {
    process.stdout.write(LEAVE)
  };

  [Symbol.dispose](): void {
    process.stdout.off('resize', this.#draw)
    process.off('exit', this.#leave)
    const { stdin } = process
    if (stdin.isTTY === true) stdin.off('keypress', this.#onKey).setRawMode(false).pause()
    this.#leave()
  }
}
