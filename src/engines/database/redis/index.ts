import { type Check, plainObject, resolveOptions, string } from '../../../base/options.ts'
import { passwordFunction } from '../../../base/password.ts'
import { isAmbiguousUrl, redactConnectError, redactUrl } from '../../../base/redact.ts'
import type { EngineFactory } from '../../../store/engine/engine.ts'
import { serverAddress } from '../address.ts'
import { serverEngine } from '../server-engine.ts'
import type { RedisClientOptions } from './client.ts'
import { ClusterMap } from './cluster.ts'
import { classifyError, describeLoginError } from './failures.ts'
import { RedisConnection } from './redis-connection.ts'
import { checkUrl, isLoginPassword } from './url.ts'

/** Options of {@link redis}. */
export interface RedisStoreOptions {
  /** The prefix of all keys and channels, so that several clusters can share a server. Default `tsunagi:`. */
  readonly prefix?: string | undefined
  /**
   * Options for ioredis, such as `tls`, or `sentinels` and `name`. Its options for reconnecting and retrying are ignored.
   * `sentinelPassword` can also be a function, like `password`.
   */
  readonly client?: object | undefined
  /**
   * Returns the current password or token. It is called whenever the node connects, and replaces the URL's password and
   * `?password_file=`. If it throws or hangs, the node logs that without the error's message, and tries again.
   */
  readonly password?: (() => string | Promise<string>) | undefined
}

const clientOptions: Check<object> = (value, option) => plainObject(value, option, 'an object of ioredis options')
const RULES = { prefix: [string, 'tsunagi:'], client: [clientOptions, {}], password: [passwordFunction] } as const

const MAX_GROUP_STEPS = 500

/**
 * A store engine that keeps its values in Redis 7 or later, or in Valkey. It needs the `ioredis` package. All stores of
 * a node share two connections, except on a Redis Cluster, where each store has two.
 *
 * @param url a `redis://` or `rediss://` URL, which can name any server of a cluster. It may be `undefined` only so that
 *   an environment variable can be passed as it is
 * @throws OptionError
 * @example
 * const store = node.store({ engine: redis(process.env.REDIS_URL), keep: 'none' })
 */
export function redis(url: string | undefined, options: RedisStoreOptions = {}): EngineFactory {
  const address = serverAddress(url, ['redis', 'rediss'])
  const settings = { ...resolveOptions(options, 'an object of options', RULES), url: url as string }
  checkUrl(settings.url, settings.client, options.prefix !== undefined)
  const password = settings.password ?? (settings.client as RedisClientOptions).password
  const lacksColon = isLoginPassword(settings.url, password)
  const cluster = new ClusterMap()

  return serverEngine({
    name: 'redis',
    address,
    location: `${redactUrl(settings.url)} ${settings.prefix}`,
    settings,
    maxGroupSteps: MAX_GROUP_STEPS,
    connect: (context) =>
      RedisConnection.open(settings, cluster, context).catch((error: Error) => {
        throw 'syscall' in error && isAmbiguousUrl(settings.url)
          ? redactConnectError(error)
          : describeLoginError(error, lacksColon)
      }),
    classify: classifyError,
  })
}
