// Unidiomatic wording that scripts/prose.mjs looks for. Add a rule only if nearly every match is a mistake.

const PRODUCTS =
  'Erlang|Elixir|Node\\.js|NestJS|Nest|BullMQ|Redis|Phoenix|Gleam|JavaScript|Keyv|OTP|Tsunagi|Kubernetes|RxJS|Ecto|' +
  'OpenTelemetry|OpenSSL|libcluster|express-session|node-cron|ioredis|EPMD|NATS'
const NOT_OWNED =
  'versions?|releases?|instances?|parts?|top|use|instead|out|copy|copies|clone|outside|features?|because'

/** Each rule is a pattern and what to write instead. § stands for a span of inline code. */
export const RULES = [
  [/\b[Tt]he (option|event|variable|package|strategy|engine|metric|header)s? §/, 'the `x` option'],
  [`\\b(?!(?:${NOT_OWNED}) )[A-Za-z]+ of (?:${PRODUCTS})\\b(?!['’-]| [a-z]+s\\b)`, "Product x, Product's x"],
  [/§ of §/, '`y.x`, `x` from `y`'],
  [/\bof (its|their|your) own\b/, 'its own x, a separate x, a custom x'],
  [/\b([Tt]hat|[Tt]hose) of\b/, "repeat the noun, or use 's"],
  [
    /\b([Aa] (random |longer )?text(?! (file|editor|field|box|area|node|message|response|format))|[Tt]exts)\b/,
    'a string',
  ],
  [
    /\b(?<!\b[Tt]here )(is|are) no (term|text|error|alarm|failure|node|name|value|object|number|function)s?\b/,
    'is not a',
  ],
  [
    /(, |\band |\bright |\bworks? )also (if|when|while|after|before|for|with|in|on|over|through|by|of)\b/,
    'even if, including',
  ],
  [
    /\b((process|node|program|server|worker|instance|thread|script|command|supervisor|child|connection|it|they)(e?s)? (has |have |had )?(ends?|ended)|(is|are|was|were) ended)\b(?! (up|with|in)\b)/,
    'exits, stops, closes, is killed',
  ],
  [/\b(anew|beg[iau]ns? again)\b/, 'restarts, is retried, resets'],
  [/\bfor (ever|long|good)\b(?![- ](running|lived|polling|periods))/, 'forever, for a long time, permanently'],
  [/\bby (itself|themselves)\b/, 'automatically'],
  [/\b(go|goes|went|runs?|lives?) on(?=[.,:;]| (alone|while|without|as|for a)\b)/, 'continues, keeps running'],
  [/\bunder way\b/, 'in flight, pending'],
  [/\b(takes?|took|taking) (no )?part\b/, 'participates, joins, is subscribed'],
  [
    /\b(is|are|was|were) (still |already |not )?there(?=[.,:;]| (already|afterwards|as long|before|when)\b)/,
    'exists, is running, is available',
  ],
  [/\b(hear|hears|heard|know of) (each other|from)\b|\bf[ae]lls? silent\b/, 'exchange messages, stop responding'],
  [/\bof (a|one) kind\b/, 'singleton, of the same type'],
  [
    /\b((is|are|stays?|file|bytes|handed over) whole|a whole (application|name|installation|program)|its whole name)\b/,
    'complete, full, intact',
  ],
  [
    /\b(bad days?|house of rooms|(higher|lower|lowest|each|one override per) room|the room §|a look into|sick|strangers?|(say|says|said|a|no) goodbye|without a word|in good order|loudest)\b/i,
    'the standard term instead of a metaphor',
  ],
  [/\b(its|their|the|with|has) ties\b/, 'links and monitors'],
  [/\bbeside\b/, 'compared with, alongside, next to'],
  [/\bin turns\b/, 'interleaved'],
  [/\bone (\w+ )?after (the other|another)\b/, 'sequentially, one at a time'],
  [/\bin one step\b/, 'atomically'],
  [/\b(network splits|split network|(a|real) split\b(?!-))/, 'network partition'],
  [/\b[Ii]nside of\b/, 'inside'],
  [/\b(some (hundred|thousand|tens)|(to|after|than) so many)\b/, 'a few hundred, this many'],
  [/\b((one|two|own|idle) processors?|of a processor|processor,? (time|idle))\b/, 'CPU, core'],
  [/\bblanks\b|\bbefore and behind\b/, 'whitespace, leading and trailing'],
  [/\b(way of a|(shorter|shortest) way|(everyone|attacker|overload|changes) on the way)\b/, 'path, in transit'],
  [/\bspares?\b(?! (time|capacity))/, 'avoids, saves'],
  [/(§|\bloader|\bleader|\bbytes|\bin time) counts?(?=[.,:;])/, 'applies, takes precedence'],
  [/\b(a mail|mails)\b(?! (server|client))/, 'an email, emails'],
  [/\b[Ss]ince when\b/, 'when it started'],
  [/\b(takes? (it|this|them)|taken) for (an?|the|lost|exported)\b/, 'treats it as'],
  [/\b[Ff]urther (ones?|calls|connections|process(es)?|nodes)\b/, 'additional'],
  [/\b(for single \w+s|no own)\b/, 'individual, per-node'],
  [/\bunpacked\b/, 'decompressed'],
  [/\b(names?|shows?|with) the places?\b|\bplaces? in (the value|the message|your files|a result)\b/, 'path, location'],
  [/(?<![Cc]ertificate |[Cc]ertification )\b(an?|the|unknown|old|their|intermediate) authorit(y|ies)\b/, 'CA'],
  [
    /\b(([Ww]hat|[Aa]ll that) (waits|runs|comes|remains|needs|belongs)|(calls?|messages|jobs|writes|nodes) that waits?)\b|§ that waits\b/,
    'pending calls, queued jobs',
  ],
  [/\bas (there|ever|always)(?=[.,:;])/, 'name what it is compared with'],
  [/\b4711\b|\bOf (a|two|several|nodes|three|BEAM)\b/, '42, 1234; start with the subject'],
].map(([pattern, advice]) => ({ pattern: new RegExp(pattern, `g${pattern.flags ?? ''}`), advice }))
