import type { NodeView, Runtime } from '../../../src/observe/schema/view.ts'

/** Tsunagi nodes are drawn as circles, BEAM nodes as hexagons. */
export function runtimeFamily(runtime: Runtime): 'typescript' | 'beam' | 'unknown' {
  if (runtime === 'typescript' || runtime === 'unknown') return runtime
  return 'beam'
}

const NAMES: Readonly<Record<Runtime, string>> = {
  typescript: 'Node.js',
  erlang: 'Erlang',
  elixir: 'Elixir',
  gleam: 'Gleam',
  unknown: 'unknown runtime',
}

/** Describes a runtime, such as `Elixir 1.17 · OTP 27` or `Node.js 20.20.2`. */
export function runtimeText({ runtime, versions }: Pick<NodeView, 'runtime' | 'versions'>): string {
  const { node, otp, elixir, gleam } = versions
  const own = runtime === 'elixir' ? elixir : runtime === 'gleam' ? gleam : undefined
  const name = own === undefined ? NAMES[runtime] : `${NAMES[runtime]} ${own}`
  if (runtimeFamily(runtime) === 'beam') return otp === undefined ? name : `${name} · OTP ${otp}`
  return node === undefined ? name : `${name} ${node.replace(/^v/, '')}`
}

/** A short name with the main version: `Node.js 20`, `Elixir 1.17`, `OTP 27`. */
export function runtimeBadge({ runtime, versions }: Pick<NodeView, 'runtime' | 'versions'>): string {
  if (runtime === 'typescript')
    return versions.node === undefined ? 'Node.js' : `Node.js ${versions.node.replace(/^v|\..*/g, '')}`
  if (runtime === 'elixir' && versions.elixir !== undefined) return `Elixir ${versions.elixir.split('.', 2).join('.')}`
  if (runtimeFamily(runtime) === 'beam' && versions.otp !== undefined) return `OTP ${versions.otp}`
  return NAMES[runtime]
}

interface RuntimeMarkProps {
  readonly runtime: Runtime
  readonly hidden: boolean
}

/** The symbol for a runtime. The adjacent text must also name the runtime. */
export function RuntimeMark({ runtime, hidden }: RuntimeMarkProps) {
  const family = runtimeFamily(runtime)
  return (
    <svg class="runtime-mark" data-family={family} data-hidden={hidden} viewBox="0 0 16 16" aria-hidden="true">
      {family === 'beam' ? <path d="M8 1.6 13.6 4.8v6.4L8 14.4l-5.6-3.2V4.8Z" /> : <circle cx="8" cy="8" r="5.8" />}
    </svg>
  )
}
