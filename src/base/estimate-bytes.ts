import { types } from 'node:util'

const VALUE_BYTES = 16
const OBJECT_BYTES = 48

/** V8 stores a string in two bytes per character if any character needs them. Short strings are not worth checking. */
export function stringBytes(text: string): number {
  return text.length > 256 && /[\u0100-\uffff]/.test(text) ? 2 * text.length : text.length
}

/**
 * Estimates the memory that a value keeps alive, for buffers that hold values without encoding them. It never throws,
 * and accepts circular references.
 */
export function estimateBytes(root: unknown): number {
  // Iterating over a set also visits the items that are added meanwhile.
  const objects = new Set<object>()
  let bytes = 0
  const count = (value: unknown): void => {
    bytes += VALUE_BYTES
    if (typeof value === 'string') bytes += stringBytes(value)
    else if (typeof value === 'object' && value !== null) objects.add(value)
  }

  count(root)
  for (const object of objects) {
    bytes += OBJECT_BYTES
    try {
      if (Array.isArray(object)) object.forEach(count)
      else if (ArrayBuffer.isView(object) || types.isAnyArrayBuffer(object)) bytes += object.byteLength
      else if (object instanceof Map || object instanceof Set) for (const item of object) count(item)
      else Object.values(object).forEach(count)
    } catch {
      // A getter has thrown. The code that reads the value will get the same error.
    }
  }
  return bytes
}
