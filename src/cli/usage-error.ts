import type { Command, CommanderError } from 'commander'

/** An invalid command line. The message states what was expected. */
export class UsageError extends Error {
  readonly code = 'ERR_USAGE'
  /** Advice for the user. */
  readonly step: string

  /** Converts a Commander error. Returns it unchanged if it only signals that the help or version was printed. */
  static of(error: CommanderError, command: Command): CommanderError | UsageError {
    if (error.exitCode === 0 || error.code === 'commander.help') return error
    return new UsageError(formatMessage(error, command), `See: tsunagi ${commandPath(command)}--help`)
  }

  constructor(message: string, step: string) {
    super(message)
    this.name = 'UsageError'
    this.step = step
  }
}

/** Formats the message as one line, adding the expected values if Commander omits them. */
function formatMessage({ code, message }: CommanderError, command: Command): string {
  const [firstLine = '', hint = ''] = message.replace(/^error: /, '').split('\n')
  const [, nearest] = /^\(Did you mean (.*)\?\)$/.exec(hint) ?? []
  const text = firstLine
    .replace(/\.$/, '')
    .replace(/^command-argument value '(.*)' is invalid for argument '(.+)'/, "argument '$2' cannot be '$1'")
  if (nearest !== undefined) return `${text}; did you mean ${nearest}?`
  const expected = describeExpected(code, text, command)
  return expected === undefined ? text : `${text}: expected ${expected}`
}

function describeExpected(code: string, message: string, command: Command): string | undefined {
  switch (code) {
    case 'commander.missingArgument': {
      const [, name] = /'(.+)'$/.exec(message) ?? []
      return command.registeredArguments.find((argument) => argument.name() === name)?.description
    }
    case 'commander.optionMissingArgument': {
      const [, flags] = /'([^']+)'/.exec(message) ?? []
      return command.options.find((option) => option.flags === flags)?.description
    }
    case 'commander.unknownCommand':
      return `one of ${command.commands.map((inner) => inner.name()).join(', ')}`
    case 'commander.unknownOption':
      return `one of ${command.options.map(({ long }) => long).join(', ')}`
    default:
      return undefined
  }
}

/** Returns the subcommand path with a trailing space, such as `store get `, or '' for the root command. */
export function commandPath(command: Command): string {
  return command.parent === null ? '' : `${commandPath(command.parent)}${command.name()} `
}
