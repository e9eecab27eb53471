/** The state of one key. `null` means that the key is absent. */
export type Value = string | number | null

export type Result = Value | boolean

export type Command =
  | { readonly f: 'read' | 'take' | 'increment' }
  | { readonly f: 'write'; readonly value: string }
  /** Compare-and-set. Returns whether it wrote. */
  | { readonly f: 'cas'; readonly from: Value; readonly value: string }
  /** Empties a counter and returns its value, or returns false if it is already empty. */
  | { readonly f: 'withdraw' }
  /** The server's state is captured, or returns to the last capture. */
  | { readonly f: 'capture' | 'rewind' }
  /** Adds to a list and returns its length, which is all that the model keeps of a list. */
  | { readonly f: 'append'; readonly value: string }

/** The sequential specification of a key. */
export function apply(state: Value, command: Command, captured: Value = null): readonly [next: Value, result: Result] {
  switch (command.f) {
    case 'read':
      return [state, state]
    case 'capture':
      return [state, null]
    case 'rewind':
      return [captured, null]
    case 'take':
      return [null, state]
    case 'write':
      return [command.value, null]
    case 'cas':
      return state === command.from ? [command.value, true] : [state, false]
    case 'withdraw':
      return state ? [0, state] : [state, false]
    case 'increment':
    case 'append':
      return [Number(state) + 1, Number(state) + 1]
  }
}

/** Commands with the same effect are interchangeable in every state. */
export function effectOf(command: Command): string {
  return command.f === 'append' ? command.f : JSON.stringify(command)
}
