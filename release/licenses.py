"""
Refuses a library in the single file whose license is not compatible.

Each library has the text of its license in its dist-info folder there, and dist/sbom.cdx.json has
its name. The messages of etcd and of pprof's profiles are built from the field numbers of their
.proto files (The etcd Authors, Google; both Apache-2.0).
"""

import sys
from importlib.metadata import PackageMetadata, distributions

COMPATIBLE = {"Apache-2.0", "BSD-2-Clause", "BSD-3-Clause", "ISC", "MIT", "PSF-2.0"}
"""They allow to give the library away as a part of a work under Apache-2.0."""

OLD_NAMES = {
    "3-Clause BSD License": "BSD-3-Clause",
    "Apache Software License 2.0": "Apache-2.0",
    "ISC License": "ISC",
    "License :: OSI Approved :: MIT License": "MIT",
}
"""What some libraries write instead of the SPDX identifier."""


def main(folder: str) -> int:
    """Return 1 where a library in a directory has another license."""
    licenses = {
        package.name: _license(package.metadata) for package in distributions(path=[folder])
    }
    del licenses["lockdoctor"]
    others = {
        name: terms for name, terms in licenses.items() if set(terms.split(" AND ")) - COMPATIBLE
    }
    if others:
        sys.stderr.write(f"The single file must not have these libraries: {others}\n")
    return 1 if others else 0


def _license(metadata: PackageMetadata) -> str:
    fields = ("License-Expression", "License", "Classifier")
    texts = [text for field in fields for text in metadata.get_all(field, []) if text]
    named = [text for text in texts if "::" not in text or text.startswith("License ::")]
    declared = named[0] if named else "not declared"
    return OLD_NAMES.get(declared, declared)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
