# Functions for the scripts that rewrite files of the repository. Those scripts read this file with ".", in the repository's root.

# A regular expression for a version such as 1.2.3.
version_pattern='(0|[1-9][0-9]*)\.(0|[1-9][0-9]*)\.(0|[1-9][0-9]*)'

# fail MESSAGE... : prints the message, and ends the script.
fail() {
	echo "${0##*/}: $*" >&2
	exit 1
}

# matches TEXT PATTERN : reports whether the whole text matches an extended regular expression.
matches() {
	[ "$(printf '%s\n' "$1" | grep -Ex -- "$2")" = "${1:-nothing}" ]
}

# edit FILE SCRIPT : runs a script of sed on a file. It stands for "sed -i", whose options differ between Linux and macOS.
edit() {
	edited=$(sed -E "$2" "$1" && echo .) # without the dot, the shell would remove the newlines at the end
	printf '%s' "${edited%.}" >"$1"
}

# edit_each SCRIPT : runs a script of sed on each file whose name is a line of the standard input.
edit_each() {
	while IFS= read -r file; do
		edit "$file" "$1"
	done
}

# require_clean_checkout : ends the script if anything is not committed. So git can undo what the script does afterwards, and nothing else.
require_clean_checkout() {
	changes=$(git status --porcelain)
	[ -z "$changes" ] || fail "commit or remove these changes first:
$changes"
}

# module_path : prints the path of the main Go module.
module_path() {
	awk '$1 == "module" { print $2 }' go.mod
}

# quote_dots PATH : prints a regular expression that matches a module path.
quote_dots() {
	echo "$1" | sed 's/\./\\./g'
}
