"""Builds the site: ``python -m sphinx -W docs build/site``. The pages are plain Markdown, readable without it too."""

import re
import shutil

from walrusmq import __version__

project = html_title = "WalrusMQ"
release = __version__
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon", "sphinx_copybutton"]
default_role = "py:obj"
highlight_language = "none"
maximum_signature_line_length = 100
myst_heading_anchors = 4
autodoc_default_options = {"members": True, "member-order": "bysource"}
autodoc_mock_imports = ["docker", "testcontainers"]
html_theme = "furo"
html_theme_options = {
    "light_css_variables": {"code-font-size": "12.5px"},
    "top_of_page_buttons": [],
}
html_show_copyright = False
html_static_path = ["static"]
html_css_files = ["site.css"]

# From a session with prompts, the button copies only the commands.
copybutton_prompt_text = "$ "
copybutton_line_continuation_character = "\\"


def skip_plain_fields(app, what, name, member, skip, options):
    """The signature of a named tuple already lists its fields."""
    return True if (member.__doc__ or "").startswith("Alias for field") else None


def copy_pictures(app):
    """Sphinx doesn't see the pictures that pages name in raw HTML."""
    shutil.copytree(app.srcdir / "pictures", app.outdir / "pictures", dirs_exist_ok=True)


def add_navigation(app, page, source):
    """Build the sidebar from the index's lists of links. Code hosts can't render a toctree."""
    if page != "index":
        return

    introduction, *sections = source[0].split("\n## ")
    for section in sections:
        caption = section.partition("\n")[0]
        pages = "\n".join(re.findall(r"^- \[.+?\]\(([\w/-]+)\.\w+\)", section, flags=re.MULTILINE))
        introduction += f"\n```{{toctree}}\n:caption: {caption}\n:hidden:\n\n{pages}\n```\n"

    source[0] = "\n## ".join([introduction, *sections])


def setup(app):
    app.connect("source-read", add_navigation)
    app.connect("builder-inited", copy_pictures)
    app.connect("autodoc-skip-member", skip_plain_fields)
