import { clearScreenDown, cursorTo, moveCursor } from 'node:readline'
import type { REPLServer } from 'node:repl'

/** The REPL whose prompt is on the screen. Undefined while it evaluates a line. */
let prompting: REPLServer | undefined

/** Makes {@link abovePrompt} work around this REPL's prompt, until it exits. */
export function protectPrompt(server: REPLServer): void {
  if (!server.terminal) return
  prompting = server
  const displayPrompt = server.displayPrompt.bind(server)
  server.displayPrompt = (preserveCursor) => {
    prompting = server
    displayPrompt(preserveCursor)
  }
  for (const event of ['line', 'exit']) {
    server.prependListener(event, () => {
      prompting = undefined
    })
  }
}

/** Runs a function that prints whole lines. If there is a prompt, it moves below them with all that the user has typed. */
export function abovePrompt(print: () => void): void {
  const server = prompting
  if (server === undefined) return print()

  const { rows } = server.getCursorPos()
  moveCursor(server.output, 0, -rows)
  cursorTo(server.output, 0)
  clearScreenDown(server.output)
  print()
  // Readline starts by moving up to the row where it has drawn the prompt before.
  server.output.write('\n'.repeat(rows))
  server.prompt(true)
}
