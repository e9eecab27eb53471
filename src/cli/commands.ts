import { Argument, Command, InvalidArgumentError, Option } from 'commander'
import { parseListenAddress } from '../config/listen-address.ts'
import type { ListenOptions } from '../erlang/peers/node-options.ts'
import { type DashboardAddress, DEMOS, LOG_LEVELS, SORT_COLUMNS } from './choices.ts'

class Subcommand extends Command {
  /** Sets an action that loads its implementation when it runs. */
  runs<Args extends unknown[]>(load: () => Promise<(...args: Args) => Promise<void>>): this {
    return this.action(async (...args) => await (await load())(...(args as Args)))
  }

  examples(...lines: readonly string[]): this {
    return this.addHelpText('after', `\nExample:\n${lines.map((line) => `  ${line}`).join('\n')}`)
  }

  addCommands(commands: readonly Command[]): this {
    for (const command of commands) this.addCommand(command)
    return this
  }
}

/**
 * All subcommands with their arguments, options and help. Their implementations are loaded when they run, so that the
 * help appears quickly.
 */
export function createCommands(): Command[] {
  return [
    new Subcommand('start')
      .description('Start a node and run it until Ctrl-C.')
      .option(
        '--config <file>',
        'configuration file (default: TSUNAGI_CONFIG, then ./tsunagi.config.js, .mjs, .cjs, .ts or .json)',
      )
      .option('--name <name>', 'long name of the node, such as app@127.0.0.1')
      .addOption(
        new Option('--sname <name>', 'short name of the node, such as app (default: random)').conflicts('name'),
      )
      .addOption(cookieOption)
      .option('--cluster <name>', 'find and join the nodes that were started with the same name')
      .option(
        '--stores <url>',
        'where stores keep their data, such as file:./data (default: TSUNAGI_STORE, or ~/.local/state/tsunagi)',
      )
      .option('--connect <node...>', 'nodes to stay connected to', listArgument)
      .option('--visible', 'join the cluster as a visible node')
      .addOption(new Option('--hidden', 'join the cluster as a hidden node (default)').conflicts('visible'))
      .option(
        '--listen <host:port>',
        "address to listen on, such as :4370-4379 (default: the host in the node's name, and TSUNAGI_PORTS or a free port)",
        listenArgument,
      )
      .addOption(epmdPortOption)
      .addOption(sslDistOptfileOption)
      .addOption(plaintextOption)
      .addOption(new Option('--no-epmd', 'run without EPMD; other nodes then need the port, as in app@host:port'))
      .option(
        '--dashboard [port]',
        'serve the web dashboard (default: on a free port); use host:port and a token to allow access from other machines',
        dashboardArgument,
      )
      .option(
        '--dashboard-token <token>',
        'token for the dashboard (default: TSUNAGI_DASHBOARD_TOKEN, then a random one)',
      )
      .option(
        '--deadline <ms>',
        'how long to wait for in-flight calls at shutdown, in milliseconds',
        integerArgument(0, 86_400_000),
        5000,
      )
      .option('--repl', 'evaluate JavaScript from the terminal or a pipe')
      .addOption(new Option('--log-level <level>', 'log to stderr (default: warnings only)').choices(LOG_LEVELS))
      .addOption(jsonOption('print events as JSON Lines'))
      .runs(async () => (await import('./start.ts')).start)
      .examples('tsunagi start --name a@127.0.0.1 --cookie secret --connect b@127.0.0.1 --dashboard'),
    new Subcommand('epmd')
      .description('Run an EPMD, the port mapper of Erlang nodes, until Ctrl-C or `epmd -kill`.')
      .option('--port <port>', 'port to listen on (default: ERL_EPMD_PORT, then 4369)', portArgument)
      .option(
        '--address <address...>',
        'addresses to listen on in addition to loopback (default: ERL_EPMD_ADDRESS, then whichever the registered nodes need)',
        listArgument,
      )
      .option('--relaxed', 'allow others to remove names, and `epmd -kill` while names are registered')
      .addOption(jsonOption('print events as JSON Lines'))
      .runs(async () => (await import('./epmd.ts')).serve)
      .examples('tsunagi epmd --port 4369'),
    new Subcommand('names')
      .description('List the nodes that are registered with an EPMD, and their ports.')
      .argument('[host]', 'host that runs EPMD', '127.0.0.1')
      .option('--port <port>', 'EPMD port (default: ERL_EPMD_PORT, then 4369)', portArgument)
      .addOption(timeoutOption(5000))
      .addOption(jsonOption())
      .runs(async () => (await import('./epmd.ts')).names)
      .examples('tsunagi names 127.0.0.1'),
    remoteCommand('ping', 'Connect to a node, and print pong, or pang with the reason.')
      .runs(async () => (await import('./remote.ts')).ping)
      .examples('tsunagi ping app@127.0.0.1 --cookie secret'),
    remoteCommand('nodes', 'List the nodes that a node is connected to, with their versions.')
      .runs(async () => (await import('./nodes.ts')).nodes)
      .examples('tsunagi nodes app@127.0.0.1 --cookie secret'),
    remoteCommand('call', 'Call a GenServer and print its reply.', { hasValues: true })
      .argument('<name>', 'registered name of the server, such as Elixir.PingPong')
      .argument('<term>', 'request (see --values)')
      .runs(async () => (await import('./remote.ts')).call)
      .examples(`tsunagi call app@127.0.0.1 counter '{add, 2}' --cookie secret`),
    remoteCommand('rpc', 'Call a function and print its result.', { hasValues: true })
      .argument('<m:f>', 'module and function, such as lists:sum; a Tsunagi node runs only functions that it exposes')
      .argument('[args]', 'list of arguments (see --values)', '[]')
      .runs(async () => (await import('./remote.ts')).rpc)
      .examples(
        `tsunagi rpc app@127.0.0.1 Elixir.String:upcase '[<<"hi">>]' --cookie secret`,
        `tsunagi rpc app@127.0.0.1 pricing:quote '["tea", 2]' --values json`,
      ),
    remoteCommand('types', 'Generate a typed TypeScript client for Elixir or Erlang modules.', { timeout: 30_000 })
      .argument('<module...>', 'modules on a development node, such as MyApp.Accounts or :lists')
      .option('--out <file>', 'file to write (default: print the client)')
      .option('--check', 'write nothing, and exit with 1 if the file is out of date')
      .option('--no-infer', 'use only specs, and infer no types from the code')
      .option('--verbose', 'list every function in the summary')
      .runs(async () => (await import('./types.ts')).types)
      .examples('tsunagi types my_app@127.0.0.1 MyApp.Accounts --out accounts.ts --cookie secret'),
    remoteCommand('send', 'Send a message to a registered process.', { hasValues: true })
      .argument('<name>', 'registered name of the process')
      .argument('<term>', 'message (see --values)')
      .runs(async () => (await import('./remote.ts')).send)
      .examples(`tsunagi send app@127.0.0.1 inbox '{temperature, 42}' --cookie secret`),
    remoteCommand('pub', 'Broadcast a message to the subscribers of a topic.', { hasValues: true })
      .argument('<pubsub>', 'name of the pub/sub, such as MyApp.PubSub')
      .argument('<topic>', 'topic')
      .argument('<term>', 'message (see --values)')
      .option('--only', 'reach only subscribers on this node, not those on the nodes it is connected to')
      .runs(async () => (await import('./pubsub.ts')).pub)
      .examples(`tsunagi pub app@127.0.0.1 MyApp.PubSub sensors '{temperature, 21.5}' --cookie secret`),
    remoteCommand('sub', 'Print the messages of a topic until Ctrl-C.', STREAMING_OPTIONS)
      .argument('<pubsub>', 'name of the pub/sub, such as MyApp.PubSub')
      .argument('<topic>', 'topic')
      .option('--pattern', 'treat the topic as a pattern, in which * matches any characters')
      .option('--count <n>', 'exit after this many messages', integerArgument(1, 2 ** 31))
      .runs(async () => (await import('./pubsub.ts')).sub)
      .examples('tsunagi sub app@127.0.0.1 MyApp.PubSub sensors --cookie secret'),
    new Subcommand('store')
      .description("Read, write, watch, back up and recover a Tsunagi node's key-value store.")
      .helpCommand(false)
      .addCommands(storeCommands())
      .examples(`tsunagi store put app@127.0.0.1 hello '<<"world">>' --cookie secret`),
    remoteCommand('actors', "List the cluster's actor classes or a class's ids, or find an actor.")
      .argument('[class]', 'list the ids of this class')
      .argument('[id]', "show this actor's host, running method, mailbox, connections and alarm")
      .runs(async () => (await import('./actors.ts')).actors)
      .examples('tsunagi actors app@127.0.0.1 Room lobby --cookie secret'),
    remoteCommand('locks', "List the cluster's locks, leaders and singletons, with their holders.")
      .argument('[prefix]', 'list only names that start with this prefix', '')
      .runs(async () => (await import('./locks.ts')).locks)
      .examples('tsunagi locks app@127.0.0.1 invoice: --cookie secret'),
    remoteCommand('doctor', 'Find out why a node cannot be reached.', { timeout: 30_000 })
      .option('--as <name>', 'connect under this name, which must not be in use (default: random)')
      .runs(async () => (await import('./doctor.ts')).doctor)
      .examples('tsunagi doctor app@127.0.0.1 --cookie secret'),
    remoteCommand('status', 'Report problems in the cluster, and exit with 1 if there are any.', {
      node: '[node]',
      timeout: 10_000,
    })
      .option('--watch', 'keep running and show each change until you press q')
      .option('--dismiss <node>', 'stop reporting an absent node or lost data ("all": all lost nodes and lost data)')
      .option('--allow-unchecked', 'do not fail if a node does not answer')
      .runs(async () => (await import('./status.ts')).status)
      .examples(
        'tsunagi status',
        'TSUNAGI_CLUSTER=shop tsunagi status',
        'tsunagi status app@127.0.0.1 --cookie secret',
      ),
    remoteCommand('top', "Show a node's connections, with traffic and errors, until you press q.", {
      json: 'print a line of JSON at each update',
    })
      .option('--all', "also show the connections of the node's peers")
      .option('--interval <ms>', 'time between updates, in milliseconds', integerArgument(200, 3_600_000), 2000)
      .addOption(new Option('--sort <column>', 'sort by this column').choices(SORT_COLUMNS).default('node'))
      .option('--once', 'print one table and exit')
      .runs(async () => (await import('./top.ts')).top)
      .examples('tsunagi top app@127.0.0.1 --cookie secret'),
    new Subcommand('serve')
      .description(
        'Serve the functions of JavaScript modules to the Elixir or Erlang program that starts this command.',
      )
      .argument('<folder>', 'folder of the modules')
      .addOption(jsonOption('print errors as JSON Lines'))
      .runs(async () => (await import('./serve.ts')).serve)
      .examples('tsunagi serve priv/js'),
    new Subcommand('demo')
      .description('Run a cluster of three processes, and show how it recovers when one of them is killed.')
      .addArgument(new Argument('[what]', 'which demo to run').choices(DEMOS).default('cluster'))
      .option('--once', 'exit after the last step')
      .option('--no-open', 'do not open the dashboard in a browser')
      .addOption(jsonOption('print the steps as JSON Lines'))
      .runs(async () => (await import('./demo.ts')).demo)
      .examples('tsunagi demo'),
    new Subcommand('completion')
      .description('Print a script that completes commands, options and node names in your shell.')
      .addArgument(new Argument('<shell>', 'your shell').choices(['bash', 'zsh', 'fish']))
      .addOption(jsonOption('print the script as a line of JSON'))
      .runs(async () => (await import('./completion.ts')).completion)
      .examples(
        'eval "$(tsunagi completion bash)"                  # in ~/.bashrc',
        'eval "$(tsunagi completion zsh)"                   # in ~/.zshrc, after compinit',
        'tsunagi completion fish > ~/.config/fish/completions/tsunagi.fish',
      ),
  ]
}

function storeCommands(): Command[] {
  return [
    remoteCommand('list', 'List the stores of the node and its peers.')
      .runs(async () => (await import('./store.ts')).list)
      .examples('tsunagi store list app@127.0.0.1 --cookie secret'),
    storeSubcommand('get', 'Print the value of a key.', 'hello')
      .argument('<key>', 'key')
      .addOption(namespaceOption)
      .runs(async () => (await import('./store.ts')).get),
    storeSubcommand('put', 'Write a value and print its version.', `hello '<<"world">>' --ttl 60000`)
      .argument('<key>', 'key')
      .argument('<term>', 'value (see --values)')
      .option(
        '--ttl <ms>',
        "time until the value is stale, in milliseconds (default: the store's)",
        integerArgument(0, Number.MAX_SAFE_INTEGER),
      )
      .option('--expected <version>', "write only if the key has this version, or, with 'absent', if it does not exist")
      .addOption(namespaceOption)
      .runs(async () => (await import('./store.ts')).put),
    storeSubcommand('delete', 'Delete the value of a key.', 'hello')
      .argument('<key>', 'key')
      .addOption(namespaceOption)
      .runs(async () => (await import('./store.ts')).remove),
    storeSubcommand('keys', 'List the keys.', 'user.')
      .argument('[prefix]', 'list only keys that start with this prefix', '')
      .addOption(namespaceOption)
      .runs(async () => (await import('./store.ts')).keys),
    storeSubcommand(
      'watch',
      'Print the existing values, and then each change until Ctrl-C.',
      '--prefix user.',
      STREAMING_OPTIONS,
    )
      .argument('[key]', 'key to watch (default: all keys)')
      .option('--prefix <prefix>', 'watch all keys that start with this prefix')
      .option('--once', 'exit after the existing values')
      .addOption(namespaceOption)
      .runs(async () => (await import('./store.ts')).watch),
    storeSubcommand('call', 'Run a stored function on the node, and print its result.', `sum '[1, 4]'`)
      .argument('<name>', 'name of the function')
      .argument('[args]', 'list of arguments (see --values)', '[]')
      .runs(async () => (await import('./store.ts')).call),
    backupSubcommand('export', 'Write a store to a file, with its TTLs and service state.', '<source>')
      .option('--store <name>', 'name of the store', 'tsunagi_store')
      .option('--bucket <name>', "with a nats:// URL of Tsunagi 1.x, the bucket (default: the store's name)")
      .option('--nats-options <file>', "with a nats:// URL, a module that exports the NATS client's options")
      .runs(async () => (await import('./backup/backup.ts')).exportStore),
    backupSubcommand('import', 'Load an exported file into an empty store.', '<target>')
      .option('--store <name>', 'name of the store (default: the name in the file)')
      .option('--functions', 'also import distributed functions, which are code')
      .option('--as <name>', "connect under this name, which --functions needs in the node's functions.from")
      .option('--restart', 'discard an interrupted import and everything written since, instead of resuming it')
      .runs(async () => (await import('./backup/backup.ts')).importStore),
    remoteCommand('recover', 'Continue without the missing voters, which must be gone for good.', {
      timeout: 60_000,
    })
      .option('--store <name>', 'name of the store (default: every store without a loader)')
      .option('--yes', 'do not ask for confirmation')
      .runs(async () => (await import('./store-recover.ts')).recover)
      .examples('tsunagi store recover app@127.0.0.1 --cookie secret'),
    new Subcommand('schema')
      .description('Print the SQL that sets up, upgrades or repairs the tables of PostgreSQL stores.')
      .option('--schema <name>', 'schema of the tables', 'tsunagi')
      .option('--role <name>', 'also grant access to this role')
      .addOption(jsonOption())
      .runs(async () => (await import('./store-schema.ts')).printSchema)
      .examples('tsunagi store schema --role shop'),
  ]
}

function storeSubcommand(
  name: string,
  description: string,
  args: string,
  // The node itself waits up to 10 s during a loader failover, so the timeout must be longer.
  options: RemoteCommandOptions = { hasValues: true, timeout: 15_000 },
): Subcommand {
  return remoteCommand(name, description, options)
    .option('--store <name>', 'name of the store', 'tsunagi_store')
    .examples(`tsunagi store ${name} app@127.0.0.1 ${args} --cookie secret`)
}

function backupSubcommand(name: string, description: string, location: string): Subcommand {
  const command = new Subcommand(name)
    .description(description)
    .argument(location, 'name of a node that has the store open, or a postgres://, redis:// or file: URL')
    .argument('<file>', 'backup file')
    .option('--prefix <prefix>', 'with a Redis URL, the prefix of its keys (default: "tsunagi:")')
    .option('--schema <name>', 'with a PostgreSQL URL, the schema option of its engine')
    .examples(`tsunagi store ${name} app@127.0.0.1 shop.jsonl --cookie secret`)
  return withConnectionOptions(command, { timeout: 60_000 })
}

interface RemoteCommandOptions {
  readonly json?: string
  /** Whether the command takes `--values`. */
  readonly hasValues?: boolean
  /** The default for `--timeout`. With `never`, the command runs until it is interrupted. */
  readonly timeout?: number | 'never'
  /** Whether the node argument is required or optional. Default: required. */
  readonly node?: '<node>' | '[node]'
}

/** Options for a command that streams events until it is interrupted. */
const STREAMING_OPTIONS: RemoteCommandOptions = { hasValues: true, json: 'print JSON Lines', timeout: 'never' }

/** A command that connects to a node. */
function remoteCommand(name: string, description: string, options: RemoteCommandOptions = {}): Subcommand {
  const { node = '<node>' } = options
  const help = `name of the node; app@host:port connects without EPMD${node === '[node]' ? ' (default: any on this host)' : ''}`
  return withConnectionOptions(new Subcommand(name).description(description).argument(node, help), options)
}

function withConnectionOptions(
  command: Subcommand,
  { hasValues, json, timeout = 5000 }: RemoteCommandOptions,
): Subcommand {
  if (hasValues) command.addOption(valuesOption)
  return command
    .hook('preAction', async () => {
      const { readSettings } = await import('./settings.ts')
      for (const [key, value] of Object.entries(await readSettings(command.opts()))) command.setOptionValue(key, value)
    })
    .option('--config <file>', 'configuration file with the cookie, cluster, TLS options and EPMD port (default: none)')
    .addOption(cookieOption)
    .addOption(epmdPortOption)
    .addOption(sslDistOptfileOption)
    .addOption(plaintextOption)
    .addOption(timeoutOption(timeout))
    .addOption(jsonOption(json))
}

const valuesOption = new Option('--values <syntax>', 'syntax of the values in arguments and output')
  .choices(['erlang', 'json'])
  .default('erlang')
const namespaceOption = new Option(
  '--namespace <name>',
  'namespace of the keys; repeat it for a nested namespace',
).argParser(namespaceArgument)
const cookieOption = new Option(
  '--cookie <cookie>',
  'shared secret of the cluster (default: TSUNAGI_COOKIE, then ~/.erlang.cookie)',
)
const epmdPortOption = new Option(
  '--epmd-port <port>',
  'EPMD port on all hosts (default: ERL_EPMD_PORT, then 4369)',
).argParser(portArgument)
const sslDistOptfileOption = new Option(
  '--ssl-dist-optfile <file>',
  'TLS options, in the format of erl -ssl_dist_optfile (default: TSUNAGI_SSL_DIST_OPTFILE)',
)
const plaintextOption = new Option(
  '--plaintext <where>',
  'where links may be unencrypted, as with BEAM nodes (default: TSUNAGI_PLAINTEXT, then private)',
).choices(['private', 'never', 'always'])

function timeoutOption(ms: number | 'never'): Option {
  const isEndless = ms === 'never'
  const description = isEndless ? 'exit after this many milliseconds (default: never)' : 'time limit in milliseconds'
  const option = new Option('--timeout <ms>', description).argParser(integerArgument(1, 86_400_000))
  return isEndless ? option : option.default(ms)
}

function jsonOption(description = 'print the result as a line of JSON'): Option {
  return new Option('--json', description)
}

/** Returns a parser for integers from `min` to `max`. */
function integerArgument(min: number, max: number): (text: string) => number {
  return (text) => {
    const value = Number(text)
    if (!/^\d+$/.test(text) || value < min || value > max) {
      throw new InvalidArgumentError(`It must be a whole number from ${min} to ${max}.`)
    }
    return value
  }
}

/** Accepts `a b` and `a,b`. */
function listArgument(text: string, previous: readonly string[] = []): readonly string[] {
  return [...previous, ...text.split(',').filter((item) => item !== '')]
}

function namespaceArgument(name: string, outer: readonly string[] = []): readonly string[] {
  if (name === '') throw new InvalidArgumentError('It must be a non-empty name.')
  return [...outer, name]
}

function portArgument(text: string): number {
  return integerArgument(1, 65535)(text)
}

function listenArgument(text: string): ListenOptions {
  const address = parseListenAddress(text)
  if (address === undefined) throw new InvalidArgumentError('It must be host:port, host or :port, such as :4370-4379.')
  return address
}

function dashboardArgument(text: string): DashboardAddress {
  const { host, port } = parseListenAddress(/^\d+$/.test(text) ? `:${text}` : text) ?? {}
  if (typeof port !== 'number') throw new InvalidArgumentError('It must be a port or host:port.')
  return { ...(host === undefined ? {} : { host }), port }
}
