"""What earlier releases stored and offered.

`record_release` records a release, and `released_folders` reads the recordings. `public_interface` and
`released_cluster` also run as scripts under a release's interpreter, so they import nothing from `support`.
"""
