export const add = (a, b) => a + b
export const echo = (x) => x
export const typeOf = (x) => new Object(x).constructor.name
export const wait = (ms, x) => new Promise((resolve) => setTimeout(resolve, ms, x))
export const pid = () => process.pid
export const environment = (name) => process.env[name]
export const oops = () => {
  throw new TypeError('oops')
}
export const exit = (status) => process.exit(status)
/** Blocks the process. */
export const compute = (ms, x) => {
  const end = Date.now() + ms
  while (Date.now() < end);
  return x
}
/** Blocks the process again after its answer. */
export const computeTwice = (ms, after) => {
  process.nextTick(compute, after)
  return compute(ms, process.pid)
}
export const hang = () => {
  for (;;);
}

const open = {}
/** Resolves when `opened` is called with the same name. */
export const pass = (name) =>
  new Promise((resolve) => {
    open[name] = resolve
  })
export function opened(name) {
  open[name]?.(name)
  return open[name] !== undefined
}
export const buffer = (bytes) => Buffer.from(bytes)

let count = 0
export const countUp = () => ++count
export const counted = () => count

const kept = []
/** Keeps so many bytes. */
export const keep = (bytes) => kept.push(Buffer.alloc(bytes, 1)) && process.pid

export const read = (name) => process.getBuiltinModule('fs').readFileSync(name)
export const caused = () => {
  throw new Error('no page', { cause: new RangeError('too long', { cause: { status: 429 } }) })
}
/** Blocks the process after an `await`, until the file exists. */
export const blockLater = async (file) => {
  await pass('block')
  while (!process.getBuiltinModule('fs').existsSync(file));
  return process.pid
}
export const openAndWait = (name) => opened(name) && pass('never')

let page
let renders = 0
export const rendering = () => renders
/** Keeps its state in a global, so calls must not overlap. */
export async function render(user, ms) {
  page = user
  renders++
  await wait(ms)
  renders--
  return page
}
