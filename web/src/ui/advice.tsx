/** Advice, in which backticks mark code as they do in Markdown. */
export function Advice({ text }: { readonly text: string }) {
  return <>{text.split(/`([^`]+)`/).map((part, index) => (index % 2 === 0 ? part : <code key={index}>{part}</code>))}</>
}
