import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { describe } from 'vitest'
import { describeLeftOut, describeSkipped } from './tools.ts'

/** One installed Erlang/OTP. */
export interface Release {
  /** For titles: `OTP 25`. */
  readonly title: string
  /** The result of `erlang:system_info(otp_release)`, such as `25`. */
  readonly otp: string
  /** The Elixir version installed with this release, or undefined if there is none. */
  readonly elixir: string | undefined
  /** The release's `chroot` directory, or undefined for the host's own release. */
  readonly root: string | undefined
}

/** Where `scripts/otp-setup.sh` keeps the releases that the host does not have. */
export const otpDirectory = process.env.TSUNAGI_OTP_DIR ?? '/var/cache/tsunagi-otp'

/** The Elixir libraries that some tests need. */
export type Library = 'ecto' | 'libcluster' | 'opentelemetry' | 'phoenix_pubsub'

/**
 * The folder of compiled libraries as seen by a release (`ERL_LIBS`). It belongs to the Mix project in
 * `test/interop/phoenix`, unless `TSUNAGI_BEAM_DIR` overrides it.
 */
export const libraryFolder = process.env.TSUNAGI_BEAM_DIR
  ? resolve(process.env.TSUNAGI_BEAM_DIR)
  : fileURLToPath(new URL('../interop/phoenix/_build/dev/lib', import.meta.url))

// Debian suites and the OTP releases they may contain. sid has no upper bound, because it keeps advancing.
const suites = [
  { suite: 'trixie', oldest: 27, newest: 27 },
  { suite: 'sid', oldest: 29, newest: Number.POSITIVE_INFINITY },
]

/** Builds the command for one of a release's programs, using `chroot` if the release needs it. */
export function commandOf(release: Release, program: string, args: readonly string[]): [string, string[]] {
  return release.root === undefined ? [program, [...args]] : ['chroot', [release.root, program, ...args]]
}

/** A minimal environment for OTP programs, so that the developer's settings don't leak in. */
export function bareEnvironment(release: Release | undefined): Record<string, string> {
  const debian = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
  return {
    PATH: release?.root === undefined ? (process.env.PATH ?? debian) : debian,
    LC_ALL: 'C.UTF-8',
    ERL_CRASH_DUMP_BYTES: '0',
  }
}

/**
 * The releases to test against: all installed releases, unless `TSUNAGI_OTP` lists them (`25,27,29`) or is `one` (any
 * one installed release) or `none`. Throws if a listed release is missing. The host's own release comes first, if there
 * is one.
 */
export function availableReleases(): readonly Release[] {
  if (process.env.TSUNAGI_OTP === 'none') return []
  const found = installedReleases()
  const wanted = process.env.TSUNAGI_OTP
  if (wanted === undefined || wanted === '') return found
  if (wanted === 'one') return found.slice(0, 1)
  return wanted.split(',').map((otp) => {
    const release = found.find((candidate) => sameRelease(candidate, otp.trim()))
    if (release === undefined) {
      const have = found.map(({ otp }) => otp).join(', ') || 'none'
      throw new Error(`TSUNAGI_OTP asks for OTP ${otp}, this machine has ${have}: run scripts/otp-setup.sh`)
    }
    return release
  })
}

/** The release used by tests that don't need to run on every release. */
export function hostRelease(): Release | undefined {
  return availableReleases()[0]
}

/** The version of a library that is compiled for a release, such as `2.2.0`. Undefined if there is none. */
export function versionOf({ root = '/' }: Release, library: Library): string | undefined {
  const file = join(root, libraryFolder, library, 'ebin', `${library}.app`)
  return existsSync(file) ? /\{vsn, *"([^"]+)"/.exec(readFileSync(file, 'utf8'))?.[1] : undefined
}

/**
 * Runs `describe` once per release, or once as skipped if none is installed. `elixir` excludes releases without Elixir.
 * With `library`, the group runs only on releases that have the library, and is left out if there are none.
 */
export function describeOtp(
  title: string,
  body: (release: Release) => void,
  { library, elixir = library !== undefined }: { elixir?: boolean; library?: Library } = {},
): void {
  const installed = availableReleases().filter((release) => !elixir || release.elixir !== undefined)
  if (installed.length === 0) return describeSkipped(title, [elixir ? 'elixir' : 'erl'], () => body(noRelease))
  if (library === undefined) {
    for (const release of installed) {
      describe(`${title} (${elixir ? `${release.title}, Elixir ${release.elixir}` : release.title})`, () =>
        body(release))
    }
    return
  }
  const releases = installed.filter((release) => versionOf(release, library) !== undefined)
  if (releases.length === 0) return describeLeftOut(title, library, () => body(noRelease))
  for (const release of releases) {
    const runsOn = `${release.title}, Elixir ${release.elixir}, ${library} ${versionOf(release, library)}`
    describe(`${title} (${runsOn})`, { tags: ['phoenix'] }, () => body(release))
  }
}

/** A placeholder that lets a skipped group's titles be collected. None of its tests run. */
const noRelease: Release = { title: 'no OTP', otp: '0', elixir: undefined, root: undefined }

/** `27` matches exactly that release. `29` also matches anything newer, because sid has at least that release. */
function sameRelease(release: Release, wanted: string): boolean {
  return release.otp === wanted || (wanted === '29' && Number(release.otp) > 29)
}

/** Probed once per run: `global-setup.ts` calls this first, and the workers inherit the result. */
function installedReleases(): readonly Release[] {
  process.env.TSUNAGI_OTP_INSTALLED ??= JSON.stringify(probe())
  return JSON.parse(process.env.TSUNAGI_OTP_INSTALLED) as Release[]
}

function probe(): Release[] {
  const releases: Release[] = []
  const host = ask(undefined)
  if (host !== undefined) releases.push(host)
  for (const { suite, oldest, newest } of suites) {
    const root = join(otpDirectory, suite)
    // `chroot` requires root.
    if (process.getuid?.() !== 0 || !existsSync(join(root, 'usr/bin/erl'))) continue
    const release = ask(root)
    if (release === undefined) continue
    if (Number(release.otp) < oldest || Number(release.otp) > newest) {
      throw new Error(`${root} holds OTP ${release.otp}, expected ${oldest} or newer`)
    }
    if (!releases.some(({ otp }) => otp === release.otp)) releases.push(release)
  }
  return releases
}

function ask(root: string | undefined): Release | undefined {
  const blank: Release = { title: '', otp: '', elixir: undefined, root }
  const otp = run(blank, 'erl', [
    '-noshell',
    '-eval',
    'io:put_chars(erlang:system_info(otp_release)),halt(0,[{flush,true}]).',
  ])
  if (otp === undefined) return undefined
  const elixir = run(blank, 'elixir', ['--short-version'])
  return { title: `OTP ${otp}`, otp, elixir, root }
}

function run(release: Release, program: string, args: readonly string[]): string | undefined {
  try {
    const env = { ...bareEnvironment(release), HOME: '/tmp' }
    const [file, rest] = commandOf(release, program, args)
    return execFileSync(file, rest, {
      env,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
      timeout: 30_000,
    }).trim()
  } catch {
    return undefined
  }
}
