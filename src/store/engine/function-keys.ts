/** The key prefix for function definitions. User keys cannot have it, because they cannot contain U+0000. */
export const FUNCTION_PREFIX = '\0function\0'
