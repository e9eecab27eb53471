import { getNode } from '../../../lib/server/tsunagi.ts'

export async function GET() {
  const node = await getNode()
  return new Response(null, { status: node.isReady() ? 200 : 503 })
}
