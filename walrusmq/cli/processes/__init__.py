"""A command as a process: the ``signals`` that stop it, its ``streams``, its ``children``, and a ``folder_lock``."""
