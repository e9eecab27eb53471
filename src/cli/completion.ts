import { hostname } from 'node:os'
import type { Argument, Command, Option } from 'commander'
import { withoutUndefined } from '../base/options.ts'
import { printable } from '../base/terminal-text.ts'
import { listNames } from '../erlang/epmd/client.ts'
import { epmdEnvironment } from '../erlang/epmd/options.ts'
import type { Report } from '../observe/schema/report.ts'
import { COMPLETE } from './hidden-commands.ts'
import { type OutputOptions, report } from './output.ts'
import { commandPath } from './usage-error.ts'

/** A placeholder candidate that tells the shell to complete file names. */
export const FILES = ':files'

/** Implements `tsunagi completion`. */
export async function completion(shell: keyof typeof scripts, options: OutputOptions): Promise<void> {
  const script = scripts[shell]
  report(options, { shell, script }, script.trimEnd())
}

// Each script runs `tsunagi __complete WORD…` with the words typed so far. It prints a line for each candidate: the
// word, a tab and its description.
const scripts = {
  // Bash also splits words at @ and :, and expects only the part after the last of them.
  bash: `# tsunagi: completion for bash
_tsunagi() {
  local line=\${COMP_LINE:0:COMP_POINT} words=() value typed head
  read -ra words <<<"$line"
  [[ $line == *[[:space:]] ]] && words+=('')
  typed=\${words[\${#words[@]}-1]}
  head=\${typed%"\${typed##*["$COMP_WORDBREAKS"]}"}
  COMPREPLY=()
  while IFS=$'\\t' read -r value _; do
    if [[ $value == ${FILES} ]]; then
      compopt -o filenames 2>/dev/null
      while IFS= read -r value; do COMPREPLY+=("$value"); done < <(compgen -f -- "$typed")
    else
      COMPREPLY+=("\${value#"$head"}")
    fi
  done < <("$1" ${COMPLETE} "\${words[@]:1}" 2>/dev/null)
}
complete -F _tsunagi tsunagi
`,
  zsh: `#compdef tsunagi
_tsunagi() {
  local -a found
  local line
  for line in "\${(@f)$("\${words[1]}" ${COMPLETE} "\${(@)words[2,CURRENT]}" 2>/dev/null)}"; do
    case $line in
      '') ;;
      ${FILES}*) _files; return ;;
      *) found+=("\${\${line%%$'\\t'*}//:/\\\\:}:\${line#*$'\\t'}") ;;
    esac
  done
  _describe tsunagi found
}
if [[ \${funcstack[1]} == _tsunagi ]]; then _tsunagi "$@"; else compdef _tsunagi tsunagi; fi
`,
  fish: `# tsunagi: completion for fish
function __tsunagi_complete
  set -l words (commandline -opc) (commandline -ct)
  set -l found ($words[1] ${COMPLETE} $words[2..-1] 2>/dev/null)
  if string match -q '${FILES}*' -- "$found[1]"
    __fish_complete_path (commandline -ct)
  else
    printf '%s\\n' $found
  end
end
complete -c tsunagi -f -a '(__tsunagi_complete)'
`,
} as const

/** Timeout for each request to EPMD or a node. */
const REQUEST_TIMEOUT_MS = 1000

interface Candidate {
  readonly value: string
  readonly description: string
}

/** Implements `tsunagi __complete`. */
export async function complete(program: Command, words: readonly string[]): Promise<void> {
  const found = await candidates(program, words)
  process.stdout.write(
    found.map(({ value, description }) => `${printable(value)}\t${printable(description)}\n`).join(''),
  )
}

/**
 * Returns completions for the last word: commands, options, option values, nodes registered with the local EPMD, and
 * the names of processes, pub/subs, topics, stores and functions on the target node.
 */
export async function candidates(program: Command, words: readonly string[]): Promise<readonly Candidate[]> {
  const typed = words.at(-1) ?? ''
  const position = findPosition(program, words.slice(0, -1))
  const all = await candidatesAt(position, typed)
  return all.filter(({ value }) => value === FILES || value.startsWith(typed))
}

/** The context of the word being completed. */
interface Position {
  readonly command: Command
  /** The preceding arguments. */
  readonly args: readonly string[]
  /** The preceding options, with their values if any. */
  readonly used: ReadonlyMap<string, string>
  /** The option whose value the word may be. */
  readonly option: Option | undefined
}

function findPosition(program: Command, words: readonly string[]): Position {
  let command = program
  let option: Option | undefined
  const args: string[] = []
  const used = new Map<string, string>()

  for (const word of words) {
    if (word.startsWith('-')) {
      used.set(word, '')
      option = command.options.find((it) => (it.long === word || it.short === word) && (it.required || it.optional))
      continue
    }
    if (option !== undefined) {
      used.set(option.long as string, word)
      if (!option.variadic) option = undefined
      continue
    }
    const inner = args.length === 0 ? command.commands.find((it) => it.name() === word) : undefined
    if (inner === undefined) args.push(word)
    else command = inner
  }

  return { command, args, used, option }
}

async function candidatesAt(position: Position, typed: string): Promise<readonly Candidate[]> {
  const { command, args, used, option } = position
  if (typed.startsWith('-')) return optionCandidates(command, used)

  if (option !== undefined) {
    const values = await valueCandidates(option, option.flags, position)
    if (!option.optional || values.length > 0) return values
  }

  if (command.commands.length > 0) {
    return command.commands.map((inner) => ({ value: inner.name(), description: inner.description() }))
  }

  const argument = command.registeredArguments[args.length]
  if (argument === undefined) return optionCandidates(command, used)
  return await valueCandidates(argument, argument.name(), position)
}

function optionCandidates(command: Command, used: Position['used']): readonly Candidate[] {
  const help = { long: '--help', description: 'display help for command', hidden: false, variadic: false }
  return [...command.options, help].flatMap(({ long, description, hidden, variadic }) =>
    hidden || long == null || (used.has(long) && !variadic) ? [] : [{ value: long, description }],
  )
}

/** Returns the declared choices, or else files, nodes or names from the target node, depending on the placeholder. */
async function valueCandidates(
  { argChoices, description }: Option | Argument,
  placeholder: string,
  position: Position,
): Promise<readonly Candidate[]> {
  if (argChoices !== undefined) return argChoices.map((value) => ({ value, description }))
  if (/<file>/.test(placeholder)) return [{ value: FILES, description }]
  if (/^node$|<node(\.\.\.)?>/.test(placeholder)) return await localNodes(position)
  const names =
    NAME_SELECTORS[placeholder.startsWith('--store ') ? 'store' : `${commandPath(position.command)}${placeholder}`]
  return names === undefined ? [] : await remoteCandidates(position, names)
}

/** Selects the names in a node's report that are valid at a position in the command line. */
type NameSelector = (report: Report, position: Position) => readonly string[] | undefined

const processes: NameSelector = (report) => report.processes?.names
const pubsubs: NameSelector = (report) => report.pubsubs?.map(({ name }) => name)
const topics: NameSelector = (report, { args: [, pubsub] }) =>
  report.pubsubs?.find(({ name }) => name === pubsub)?.top.map(({ topic }) => topic)

/** Keyed by command path and argument name. */
const NAME_SELECTORS: Readonly<Record<string, NameSelector>> = {
  'call name': processes,
  'send name': processes,
  'pub pubsub': pubsubs,
  'pub topic': topics,
  'sub pubsub': pubsubs,
  'sub topic': topics,
  store: ({ stores }) => stores?.map(({ name }) => name),
  'store call name': ({ stores }, { used }) =>
    stores?.find(({ name }) => name === (used.get('--store') ?? 'tsunagi_store'))?.functions.map(({ name }) => name),
}

/** Fetches names from the target node. Omits names that a shell would split or expand. */
async function remoteCandidates(position: Position, names: NameSelector): Promise<readonly Candidate[]> {
  const { args, used } = position
  const target = args[0] ?? ''
  const options = {
    ...withoutUndefined({ cookie: used.get('--cookie'), sslDistOptfile: used.get('--ssl-dist-optfile') }),
    epmdPort: epmdPort(position),
    timeout: REQUEST_TIMEOUT_MS,
  }

  try {
    const { withCliNode } = await import('./cli-node.ts')
    const { fetchReport } = await import('./nodes.ts')
    const { BeamClient } = await import('../observe/model/beam-node.ts')
    const found = await withCliNode(target, options, async (cliNode, node) => {
      const report = await fetchReport(cliNode, node, ['processes', 'pubsubs', 'stores'], options.timeout)
      if (report !== undefined) return names(report, position) ?? []
      return names === processes ? await new BeamClient(cliNode, node, { timeout: options.timeout }).names() : []
    })
    const usable = found.filter((name) => !/[\s'"`$\\|&;<>()]/.test(name))
    return usable.map((value) => ({ value, description: `on ${target}` }))
  } catch {
    // Completion has no way to show an error.
    return []
  }
}

function epmdPort({ used }: Position): number {
  return Number(used.get('--epmd-port')) || epmdEnvironment().port
}

/** Lists the nodes on this host. EPMD stores only the part before the @, so both common host names are offered. */
async function localNodes(position: Position): Promise<readonly Candidate[]> {
  const found = await listNames({ host: '127.0.0.1', port: epmdPort(position), timeout: REQUEST_TIMEOUT_MS }).catch(
    () => [],
  )
  return ['127.0.0.1', hostname()].flatMap((host) =>
    found.map((node) => ({ value: `${node.name}@${host}`, description: `port ${node.port}` })),
  )
}
