name: Bug report
description: Something does not work as documented. Report vulnerabilities privately, as SECURITY.md describes.
labels: [bug]
body:
  - type: textarea
    id: behavior
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: reproduction
    attributes:
      label: Steps to reproduce
      description: A small script is ideal. Include the options of startNode and of any store.
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: Tsunagi, Node.js, the operating system and, if involved, Erlang/OTP and the adapted library.
    validations:
      required: true
  - type: textarea
    id: diagnostics
    attributes:
      label: Logs and diagnostics
      description: Log lines, and the output of tsunagi status or tsunagi doctor. Remove cookies and tokens first.
      render: text
