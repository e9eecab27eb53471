/**
 * Returns a function that subscribes to an event of the process. Its subscribers share one listener, because a process
 * can run many nodes, and Node.js warns about more than ten. Subscribing returns a function that unsubscribes.
 */
export function sharedListener<Argument>(
  event: 'exit' | 'uncaughtExceptionMonitor',
  position: 'first' | 'last' = 'last',
): (subscriber: (argument: Argument) => void) => () => void {
  const emitter: NodeJS.EventEmitter = process
  const subscribers = new Set<(argument: Argument) => void>()
  const notify = (argument: Argument): void => {
    for (const subscriber of subscribers) subscriber(argument)
  }

  return (subscriber) => {
    if (subscribers.add(subscriber).size === 1) emitter[position === 'first' ? 'prependListener' : 'on'](event, notify)
    return () => {
      if (subscribers.delete(subscriber) && subscribers.size === 0) emitter.off(event, notify)
    }
  }
}
