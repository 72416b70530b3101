"""
The identifier search: follows a lock's name to the functions that acquire and release the lock.

It does what a person with grep would: find a string that spells a part of the name (`spelling`),
search for the identifier that gets it (`project`), and repeat that until a call looks like locking
(`acquirers`, `lock_calls`). `search` is the entry point. `syntax`, `functions` and `values` read
every language alike, from its table in `languages`.

It knows no types, and judges calls by their names (`vocabulary`). So its results are only for
display, and never say that a function leaks.
"""
