import { useEffect, useReducer, useRef } from 'preact/hooks'
import type { TailMessage } from '../../../src/observe/schema/observatory.ts'

/** A message, or the mark of a time without a connection. `id` is its list key. */
export type Line = { readonly id: number } & (TailMessage | { readonly gap: 'paused' | 'lost' })

const MAX_LINES = 200
/** The interval between list updates. Users could not read faster updates anyway. */
const RENDER_INTERVAL_MS = 400

export interface Tail {
  /** Newest last. */
  readonly lines: readonly Line[]
  readonly state: 'connecting' | 'live' | 'lost' | 'paused'
}

/** Receives the messages of a topic. While paused, it disconnects and keeps the last messages. */
export function useTail(pubsub: string, topic: string, paused: boolean): Tail {
  const lines = useRef<Line[]>([])
  const state = useRef<Tail['state']>('connecting')
  const lastId = useRef(0)
  const [, render] = useReducer((count: number, _: undefined) => count + 1, 0)

  useEffect(() => {
    lines.current = []
  }, [pubsub, topic])

  useEffect(() => {
    const become = (next: Tail['state']) => {
      const isInterrupted = state.current === 'live' && (next === 'paused' || next === 'lost') && topic !== ''
      if (isInterrupted) lines.current.push({ id: ++lastId.current, gap: next })
      state.current = next
      render(undefined)
    }
    if (paused || topic === '') {
      become('paused')
      return undefined
    }

    become('connecting')
    const source = new EventSource(`api/tail?${new URLSearchParams({ pubsub, topic })}`)
    let rendering: ReturnType<typeof setTimeout> | undefined
    source.onopen = () => become('live')

    // The browser reconnects automatically, unless the server has refused the request.
    source.onerror = () => become('lost')
    source.onmessage = (event: MessageEvent<string>) => {
      lines.current.push({ ...(JSON.parse(event.data) as TailMessage), id: ++lastId.current })
      if (lines.current.length > MAX_LINES) lines.current.splice(0, lines.current.length - MAX_LINES)
      rendering ??= setTimeout(() => {
        rendering = undefined
        render(undefined)
      }, RENDER_INTERVAL_MS)
    }

    return () => {
      clearTimeout(rendering)
      source.close()
    }
  }, [pubsub, topic, paused])

  return { lines: lines.current, state: state.current }
}
