import { Converter, ReflectionKind } from 'typedoc'

/**
 * Names modules as they are imported: `tsunagi/pubsub/nats` for `engines/nats/pubsub`, `tsunagi/socket.io` for
 * `adapters/socket.io`, and `tsunagi` for `index`.
 */
export function load(app) {
  app.converter.on(Converter.EVENT_CREATE_DECLARATION, (_context, reflection) => {
    // The value from which the type of a property is derived is no default.
    if (reflection.parent?.kindOf(ReflectionKind.Interface)) delete reflection.defaultValue
    if (!reflection.kindOf(ReflectionKind.Module)) return
    const entry = reflection.name
      .replace(/\/?index$/, '')
      .replace(/^engines\/nats\/(\w+)$/, '$1/nats')
      .replace(/^engines\/database\//, 'store/')
      .replace(/^elixir\/client$/, 'elixir')
      .replace(/^(adapters|elixir|erlang)\//, '')
    reflection.name = entry === '' ? 'tsunagi' : `tsunagi/${entry}`
  })
}
