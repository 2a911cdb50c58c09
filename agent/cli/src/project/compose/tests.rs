//! Services in the form in which Compose prints them, and the definitions that they become.
