import { type Argument, Command } from 'commander'
import { version } from '../base/version.ts'
import { createCommands } from './commands.ts'
import { COMPLETE, MEMBER } from './hidden-commands.ts'
import { UsageError } from './usage-error.ts'

export function createProgram(): Command {
  const program = new Command('tsunagi')
    .description('Start, call, watch and diagnose the nodes of an Erlang cluster.')
    .version(version)
    // Leaves out the word [options], which all commands would have, to make room for the descriptions.
    .configureHelp({
      subcommandTerm: (command) => [command.name(), ...command.registeredArguments.map(argumentTerm)].join(' '),
    })
    // `run` reports errors, as text or as JSON.
    .configureOutput({ outputError: () => {} })
    .addHelpText(
      'after',
      `
Write terms in Erlang syntax: '{temperature, 42}', '#{name => <<"Ada">>}'.
With --values json, values are read and printed as JSON.
The cookie comes from --cookie, TSUNAGI_COOKIE or ~/.erlang.cookie, in this order.
Exit codes: 0 success, 1 failure, 2 invalid usage.

Example:
  tsunagi demo`,
    )

  const commands = createCommands()
  for (const command of commands) {
    program.addCommand(command.copyInheritedSettings(program))
    for (const inner of command.commands) inner.copyInheritedSettings(program)
  }

  for (const command of [program, ...commands, ...commands.flatMap(({ commands }) => commands)]) {
    command.exitOverride((error) => {
      throw UsageError.of(error, command)
    })
  }
  return program
}

/** Runs the command with these arguments, reports errors, and sets the exit code. */
export async function run(args: readonly string[]): Promise<void> {
  try {
    if (args[0] === COMPLETE) return await (await import('./completion.ts')).complete(createProgram(), args.slice(1))
    if (args[0] === MEMBER) return await (await import('./demo/member.ts')).runMember(args.slice(1))
    await createProgram().parseAsync(expandShorthand(args), { from: 'user' })
  } catch (error) {
    const { reportFailure } = await import('./failure.ts')
    process.exitCode = reportFailure(error, args)
  }
}

/** `help store get` means `store get --help`, and `store app@host` means `store list app@host`. */
function expandShorthand(args: readonly string[]): readonly string[] {
  const [first, second] = args
  if (first === 'help' && args.length > 2) return [...args.slice(1), '--help']
  if (first === 'store' && second?.includes('@') === true) return [first, 'list', ...args.slice(1)]
  return args
}

/** Formats an argument for the help, such as `<node>` or `[args]`. */
function argumentTerm(argument: Argument): string {
  const name = `${argument.name()}${argument.variadic ? '...' : ''}`
  return argument.required ? `<${name}>` : `[${name}]`
}
