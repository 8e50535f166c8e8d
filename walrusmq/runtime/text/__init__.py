"""Text from and for people.

``saved_text`` reads users' files, some of which are Java's ``properties``. ``iso_durations`` are such as PT1H.
Messages use ``plurals``, and suggest ``shell_commands`` to paste.
"""
