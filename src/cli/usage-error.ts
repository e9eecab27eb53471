import type { Command, CommanderError } from 'commander'

/** An invalid command line. */
export class UsageError extends Error {
  readonly code = 'ERR_USAGE'
  /** Advice for the user. */
  readonly step: string

  /** Converts a Commander error. Returns it unchanged if it only signals that the help or version was printed. */
  static of(error: CommanderError, command: Command): CommanderError | UsageError {
    if (error.exitCode === 0 || error.code === 'commander.help') return error
    return new UsageError(formatMessage(error), `See: tsunagi ${commandPath(command)}--help`)
  }

  constructor(message: string, step: string) {
    super(message)
    this.name = 'UsageError'
    this.step = step
  }
}

/** Formats Commander's message and its suggestion as one line. */
function formatMessage({ message }: CommanderError): string {
  const [firstLine = '', hint = ''] = message.replace(/^error: /, '').split('\n')
  const [, nearest] = /^\(Did you mean (.*)\?\)$/.exec(hint) ?? []
  const text = firstLine
    .replace(/\.$/, '')
    .replace(/^command-argument value '(.*)' is invalid for argument '(.+)'/, "argument '$2' cannot be '$1'")
  return nearest === undefined ? text : `${text}; did you mean ${nearest}?`
}

/** Returns the subcommand path with a trailing space, such as `store get `, or '' for the root command. */
export function commandPath(command: Command): string {
  return command.parent === null ? '' : `${commandPath(command.parent)}${command.name()} `
}
