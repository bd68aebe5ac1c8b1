"""For docs/guides/files-and-shells.md."""

from manual_rules import Rule

NUMBERS = {
    "continues after at most": "SUP_OUTPUT_LEFT_MS",
}
RULES = [
    Rule(r":/etc/fstab", before="nodelink run role=web -- 'echo /dev/vda1 / ext4 >/etc/fstab'"),
]
