// Runs before the dashboard in the website demo (`vite build web --mode demo`). It replaces the server with the same
// fake cluster that `npm run web` uses.
import { fakeEvents, fakeResponse, UPDATE_INTERVAL_MS } from './fake-responses.ts'

class FakeEventSource extends EventTarget {
  onopen: (() => void) | null = null
  onerror: (() => void) | null = null
  onmessage: ((event: MessageEvent<string>) => void) | null = null
  readonly #timer: ReturnType<typeof setInterval>

  constructor(url: string) {
    super()
    const [path = '', query] = url.split('?')
    const parameters = new URLSearchParams(query)
    const send = (isFirst: boolean): void => {
      for (const [name, data] of fakeEvents(path, parameters, isFirst)) {
        const event = new MessageEvent(name, { data: JSON.stringify(data) })
        this.dispatchEvent(event)
        if (name === 'message') this.onmessage?.(event)
      }
    }

    this.#timer = setInterval(() => send(false), UPDATE_INTERVAL_MS)
    setTimeout(() => {
      this.onopen?.()
      send(true)
    })
  }

  close(): void {
    clearInterval(this.#timer)
  }
}

const fakeFetch = async (url: string): Promise<Response> => {
  const [path = '', query] = url.split('?')
  return Response.json(fakeResponse(path, new URLSearchParams(query)) ?? {})
}

Object.assign(globalThis, { EventSource: FakeEventSource, fetch: fakeFetch })
