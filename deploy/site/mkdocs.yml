# The HTML manual; see scripts/build-site. hooks.py derives the navigation from docs/README.md.
site_name: nodelink manual
docs_dir: ../../docs
use_directory_urls: false  # a file:// URL of a directory does not open its index.html
hooks: [hooks.py]
plugins: []  # the theme's search does not work on file:// URLs; theme/assets has our own
extra_css: [assets/site.css]
theme:
  name: material
  custom_dir: theme
  font: false  # would load fonts from another host
  features: [navigation.sections]
  palette: {scheme: default, primary: blue-grey, accent: blue}
