import { readFileSync, realpathSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { errorMessage, TsunagiError } from './errors.ts'

/** The versions of an optional package that work with Tsunagi. */
interface SupportedVersions {
  readonly oldest: string
  /** The newest major version that is tested. Later versions are allowed but untested. */
  readonly newest: number
  /** An export that must exist because it is used at module load time. */
  readonly uses?: string
  /**
   * The Node.js version that the newest major version requires. Importing it on an older Node.js crashes the process.
   */
  readonly node?: string
}

/**
 * `package.json` allows any version of these packages. Otherwise npm would refuse to install Tsunagi in a project that
 * already uses a different version for another purpose.
 */
export const OPTIONAL_PACKAGES: Readonly<Record<string, SupportedVersions>> = {
  '@kubernetes/client-node': { oldest: '1.0.0', newest: 2, node: '22.19.0' },
  '@nats-io/jetstream': { oldest: '3.0.0', newest: 3 },
  '@nats-io/transport-node': { oldest: '3.0.0', newest: 3 },
  '@nestjs/microservices': { oldest: '11.0.0', newest: 12, uses: 'Server' },
  '@nestjs/throttler': { oldest: '6.4.0', newest: 6 },
  '@opentelemetry/api': { oldest: '1.0.3', newest: 1 },
  bullmq: { oldest: '6.2.0', newest: 6 },
  'express-rate-limit': { oldest: '6.0.0', newest: 8 },
  'express-session': { oldest: '1.11.0', newest: 1, uses: 'Store' },
  'graphql-subscriptions': { oldest: '1.2.0', newest: 3, uses: 'PubSubEngine' },
  ioredis: { oldest: '5.3.0', newest: 6 },
  keyv: { oldest: '4.2.0', newest: 6 },
  next: { oldest: '16.5.3', newest: 16 },
  'node-cron': { oldest: '4.4.1', newest: 4 },
  postgres: { oldest: '4.2.0', newest: 4 },
  'rate-limiter-flexible': { oldest: '2.0.0', newest: 11, uses: 'RateLimiterRedis' },
  'socket.io-adapter': { oldest: '2.5.4', newest: 2, uses: 'MessageType' },
}

/**
 * Loads an optional peer dependency. `load` is `() => import('the-package')`.
 *
 * @throws TsunagiError `ERR_PACKAGE_MISSING` with the command to install it
 */
export async function loadOptional<T>(name: string, feature: string, load: () => Promise<T>): Promise<T> {
  checkVersion(name, feature, installedVersions(name).slice(0, 1))
  try {
    return await load()
  } catch (error) {
    throw toMissingPackageError(name, feature, error)
  }
}

/**
 * Like {@link loadOptional}, but synchronous, for a module that extends one of the package's classes at load time.
 * `load` is `() => require('the-package')`, where `require` comes from `createRequire(import.meta.url)`.
 */
export function requireOptional<T extends object>(name: string, feature: string, load: () => T): T {
  const versions = installedVersions(name).slice(0, 1)
  checkVersion(name, feature, versions)

  let loaded: T
  try {
    loaded = load()
  } catch (error) {
    throw toMissingPackageError(name, feature, error)
  }

  const { newest, uses } = OPTIONAL_PACKAGES[name] ?? {}
  if (uses === undefined || uses in loaded) return loaded
  throw packageError(name, `${feature} needs ${name} ${newest}, but ${versions[0] ?? 'another version'} is installed`)
}

/**
 * Checks the version of a package for an adapter that does not load it itself.
 *
 * @throws TsunagiError `ERR_PACKAGE_MISSING` with the command to install another version
 */
export function checkPackage(name: string, adapter: string): void {
  checkVersion(name, adapter, installedVersions(name))
}

/** The error for a package that turns out to be too old once it is loaded. A bundle has no version to check beforehand. */
export function outdatedPackageError(name: string, feature: string): TsunagiError {
  return packageError(name, `${feature} needs ${name} ${OPTIONAL_PACKAGES[name]?.oldest} or newer`)
}

/** @param versions the versions of the installed copies that could be used. If empty, nothing is checked */
function checkVersion(name: string, feature: string, versions: readonly string[]): void {
  const supported = OPTIONAL_PACKAGES[name]
  const [version] = versions
  if (supported === undefined || version === undefined) return

  const { newest, oldest } = supported
  if (versions.every((version) => isOlder(version, oldest))) {
    throw packageError(name, `${feature} needs ${name} ${oldest} or newer, but ${version} is installed`)
  }
  if (isNodeTooOld(supported) && !isOlder(version, `${newest}`)) {
    const node = `Node.js ${supported.node} or newer, and this is ${process.version}`
    throw packageError(name, `${feature} found ${name} ${version}, which needs ${node}`)
  }
}

/** Adds the fix to a bundler's error about a missing `require`. Other errors are returned unchanged. */
export function explainBundleError(feature: string, cause: unknown): unknown {
  if (!errorMessage(cause).startsWith('Dynamic require of ')) return cause
  const banner = "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);"
  const problem = `${feature} loads a CommonJS package, but this ES module bundle has no \`require\``
  return new TsunagiError('ERR_UNSUPPORTED', `${problem}. Add this banner to the bundle: ${banner}`, { cause })
}

/** Returns `cause` itself if the package is installed, but one of its dependencies is missing. */
function toMissingPackageError(name: string, feature: string, cause: unknown): unknown {
  const { code, message } = cause as NodeJS.ErrnoException
  const isMissing = (code === 'ERR_MODULE_NOT_FOUND' || code === 'MODULE_NOT_FOUND') && message.includes(`'${name}'`)
  if (!isMissing) return explainBundleError(feature, cause)
  return packageError(name, `${feature} needs the package ${name}, which is not installed`, cause)
}

function packageError(name: string, text: string, cause?: unknown): TsunagiError {
  const supported = OPTIONAL_PACKAGES[name]
  const major = supported && supported.newest - (isNodeTooOld(supported) ? 1 : 0)
  const command = `npm install ${name}${major === undefined ? '' : `@${major}`}`
  return new TsunagiError('ERR_PACKAGE_MISSING', `${text}: ${command}`, { cause })
}

function isNodeTooOld({ node }: SupportedVersions): boolean {
  return node !== undefined && isOlder(process.versions.node, node)
}

export function isOlder(version: string, other: string): boolean {
  return version.localeCompare(other, 'en', { numeric: true }) < 0
}

/**
 * Returns the installed versions of a package, as resolved from Tsunagi itself, the application's main file, and the
 * working directory, in that order. Empty if none is found, as in a bundle.
 */
function installedVersions(name: string): string[] {
  const files = [
    () => import.meta.filename,
    () => realpathSync(process.argv[1] as string),
    () => join(process.cwd(), 'program'),
  ]
  return files.flatMap((file) => {
    try {
      return findInstalledVersion(file(), name)
    } catch {
      // An ES module has no `__filename`, and a program can run without a file.
      return []
    }
  })
}

function findInstalledVersion(file: string, name: string): string {
  const folder = dirname(file)
  try {
    return JSON.parse(readFileSync(join(folder, 'node_modules', name, 'package.json'), 'utf8')).version
  } catch (error) {
    if (folder === file) throw error
    return findInstalledVersion(folder, name)
  }
}
