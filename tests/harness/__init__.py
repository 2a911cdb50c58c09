"""The Python side of the library for the scripts in tests/. A script puts tests/ on `sys.path`, and imports from here.

It works in the current directory. What both sides need exists once, in the shell's files, and `call` runs it.
"""
