// A mock language model. Replace `complete` with a call to a real one.
import { setTimeout } from 'node:timers/promises'

const WORD_MS = 150
const LESSON =
  'This answer is a durable task of an actor, so it does not depend on your connection or on any one process. ' +
  'Reload the page, and it continues. Send SIGTERM to the process that is writing it, and that process finishes the ' +
  'answer before it exits. Use kill -9 instead, and another process writes the answer again. That is all.'

/** Streams an answer word by word. A request such as "Remind me to stretch in 5 seconds" first calls a tool. */
export async function* complete(prompt, { tools, signal }) {
  if (/forbidden/i.test(prompt)) throw Object.assign(new Error('the prompt was rejected'), { status: 400 })

  const [, text, seconds] = /remind me to (.+) in (\d{1,6}) seconds?/i.exec(prompt) ?? []
  if (text !== undefined) await tools.setReminder({ text, seconds: Number(seconds) })

  const answer = text === undefined ? LESSON : `I have called setReminder, and will remind you to ${text}.`
  for (const word of answer.split(/(?= )/)) yield await setTimeout(WORD_MS, word, { signal })
}
