//! What the kernel, npm and ELF files call each processor.

use groundswell_api::calls::Platform;

/// The names of a processor.
pub(crate) struct Processor {
    pub uname: &'static str,
    pub npm: &'static str,
    pub elf_machine: u8,
}

pub(crate) const PROCESSORS: [Processor; 7] = [
    Processor { uname: "x86_64", npm: "x64", elf_machine: 62 },
    Processor { uname: "aarch64", npm: "arm64", elf_machine: 183 },
    Processor { uname: "armv7l", npm: "arm", elf_machine: 40 },
    Processor { uname: "ppc64le", npm: "ppc64", elf_machine: 21 },
    Processor { uname: "riscv64", npm: "riscv64", elf_machine: 243 },
    Processor { uname: "armv6l", npm: "arm", elf_machine: 40 },
    Processor { uname: "i686", npm: "ia32", elf_machine: 3 },
];

pub(crate) fn known_processor(machine: &Platform) -> Option<&'static Processor> {
    PROCESSORS.iter().find(|processor| processor.uname == machine.processor)
}
