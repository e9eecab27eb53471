import type { Problem, ProblemKind } from '../../src/observe/schema/view.ts'

/** A scenario for the fake cluster. `npm run web` serves each scenario at a path such as `/in/split/`. */
export interface Scene {
  /** Nodes that are not connected. */
  readonly absent: readonly string[]
  /** Most severe first. */
  readonly problems: readonly Problem[]
}

export const NAMES = ['aki', 'haru', 'natsu', 'fuyu', 'sakura', 'otp'].map((name) => `${name}@127.0.0.1`)
const [AKI = '', HARU = '', NATSU = '', FUYU = '', SAKURA = '', OTP = ''] = NAMES
const MINUTE_MS = 60_000
const startedAt = Date.now()

function problem(kind: ProblemKind, what: string, more: Partial<Problem>): Problem {
  const { reason = null } = more
  return {
    id: `${kind} ${what}`,
    kind,
    level: 'alarm',
    text: reason === null ? what : `${what}: ${reason}`,
    what,
    reason,
    advice: '',
    command: null,
    since: startedAt - 3 * MINUTE_MS,
    clears: '',
    clearsAt: null,
    nodes: [],
    links: [],
    item: null,
    count: 1,
    dismissible: [],
    ...more,
  }
}

const lost = problem('lost', 'fuyu is lost', {
  reason: 'it was killed or crashed',
  advice: 'Look for the cause in its log, and restart it. If it was removed permanently, dismiss the loss.',
  command: `tsunagi status --dismiss ${FUYU}`,
  nodes: [FUYU],
  dismissible: [FUYU],
})

export const SCENES = {
  quiet: { absent: [], problems: [] },
  lost: { absent: [FUYU], problems: [lost] },
  cut: {
    absent: [],
    problems: [
      problem('cut', 'natsu does not see sakura', {
        reason: 'the port 9100 of 127.0.0.1 did not answer within 5 s',
        advice: 'Diagnose the connection from the host of the first node.',
        command: `tsunagi doctor ${SAKURA}`,
        nodes: [NATSU, SAKURA],
        links: [{ from: NATSU, to: SAKURA }],
      }),
      problem('full', 'the link from aki to haru is full', {
        level: 'warning',
        advice: 'The receiver or the network cannot keep up with the sender.',
        nodes: [AKI, HARU],
        links: [{ from: AKI, to: HARU }],
      }),
    ],
  },
  split: {
    absent: [FUYU, SAKURA, OTP],
    problems: [
      problem('split', 'Split', {
        reason: 'here: aki haru natsu | unreachable: fuyu otp sakura',
        advice: 'Check the network between the two sides. The nodes reconnect automatically.',
        nodes: [FUYU, OTP, SAKURA],
        dismissible: [FUYU, OTP, SAKURA],
      }),
    ],
  },
  ill: {
    absent: [FUYU],
    problems: [
      lost,
      problem('store', 'store rates is not accepting writes', {
        reason: `there is no quorum without ${FUYU}`,
        advice: 'Start them with their directories. If they are gone for good, run `tsunagi store recover`.',
        nodes: [AKI],
        item: 'rates',
      }),
      problem('silent', 'haru is not responding', {
        advice: 'Its process is suspended or blocked, or its host is overloaded. Restart it if this persists.',
        nodes: [HARU],
      }),
      problem('mailbox', 'orders on natsu', {
        level: 'warning',
        reason: '5,212 unread messages, growing',
        advice: 'The process is not keeping up with its messages, or is not reading them at all.',
        nodes: [NATSU],
        item: 'orders',
      }),
    ],
  },
} as const satisfies Readonly<Record<string, Scene>>

export function findScene(name: string): Scene {
  return Object.hasOwn(SCENES, name) ? SCENES[name as keyof typeof SCENES] : SCENES.lost
}
