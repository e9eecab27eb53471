import { revalidateTag } from 'tsunagi/next'

export async function POST() {
  await revalidateTag('menu', { expire: 0 })
  return new Response(null, { status: 204 })
}
