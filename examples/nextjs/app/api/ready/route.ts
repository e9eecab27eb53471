import { connection } from 'next/server'
import { getNode } from '@/lib/tsunagi'

export async function GET() {
  await connection() // keeps Next.js from running this route during the build
  const node = await getNode()
  return new Response(null, { status: node.isReady() ? 200 : 503 })
}
